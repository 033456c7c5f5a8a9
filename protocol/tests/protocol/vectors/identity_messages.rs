//! The frames and records of logins, users and tokens.

use highwater_protocol::ids::Timestamp;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{ENDED_CERTIFICATES, SECURITY};

use super::messages::{check, message, text};
use super::metadata_records::check_since;

const EXPIRES: Option<Timestamp> = Some(Timestamp::from_millis(1_800_000_000_000));

fn keys() -> Vec<PasswordKeys> {
    vec![PasswordKeys {
        hash: ScramHash::Sha256,
        salt: Masked::new([1; 8]),
        iterations: 4096,
        stored_key: Masked::new([2; 32]),
        server_key: Masked::new([3; 32]),
    }]
}

#[test]
fn authenticate_request_and_response_match_their_vectors() {
    let request = AuthenticateRequest {
        mechanism: text("OAUTHBEARER"),
        bytes: Masked::new("n,,\x01auth=Bearer a.b.c\x01\x01"),
    };
    let response = AuthenticateResponse {
        bytes: Masked::default(),
        done: true,
        expires_in_ms: Some(300_000),
    };
    check(13, &request, &response);
}

#[test]
fn user_management_messages_match_their_vectors() {
    let user = UserDescription {
        name: text("alice"),
        administrator: true,
        passwords: vec![PasswordDescription {
            hash: ScramHash::Sha256,
            iterations: 4096,
        }],
    };
    let request = AlterUserRequest {
        name: text("alice"),
        presence: UserPresence::Present,
        administrator: None,
        set: keys(),
        remove: vec![ScramHash::Sha512],
    };
    check(70, &request, &AlterUserResponse { user: user.clone() });
    let name = text("alice");
    let request = DeleteUserRequest { name };
    check(71, &request, &DeleteUserResponse { tokens: 2 });
    let names = Some(vec![text("alice"), text("bob")]);
    let users = vec![user];
    let request = DescribeUsersRequest { names };
    check(72, &request, &DescribeUsersResponse { users });
}

#[test]
fn messages_about_deleted_users_match_their_vectors() {
    let at = Timestamp::from_millis(1_800_000_000_000);
    let users = vec![DeletedUser::new(text("alice"), at)];
    let listed = ListDeletedUsersResponse::new(users.clone());
    check(128, &ListDeletedUsersRequest::new(false), &listed);
    let request = EndCertificatesRequest::new(users);
    check(129, &request, &EndCertificatesResponse::new(false));
}

#[test]
fn token_management_messages_match_their_vectors() {
    let token = || TokenDescription {
        name: text("ci"),
        user: text("alice"),
        expires: EXPIRES,
    };
    let request = CreateTokenRequest {
        name: text("ci"),
        user: text("alice"),
        digest: Masked::new([4; 32]),
        expires: EXPIRES,
    };
    check(73, &request, &CreateTokenResponse { token: token() });
    let name = text("ci");
    let request = RevokeTokenRequest { name };
    check(74, &request, &RevokeTokenResponse { token: token() });
    let (user, tokens) = (message("alice"), vec![token()]);
    let request = DescribeTokensRequest { user };
    check(75, &request, &DescribeTokensResponse { tokens });
}

#[test]
fn user_token_and_login_secret_records_match_their_vectors() {
    let changed = MetadataRecord::UserChanged {
        name: text("alice"),
        administrator: true,
        passwords: keys(),
    };
    check_since(SECURITY, &changed);
    let name = text("alice");
    check_since(SECURITY, &MetadataRecord::UserDeleted { name });
    let ended = MetadataRecord::CertificatesEnded {
        user: text("alice"),
        at: Timestamp::from_millis(1_800_000_000_000),
    };
    check_since(ENDED_CERTIFICATES, &ended);
    let token = MetadataRecord::TokenChanged {
        name: text("ci"),
        user: text("alice"),
        digest: Some(Masked::new([4; 32])),
        expires: EXPIRES,
    };
    check_since(SECURITY, &token);
    let secret = Masked::new([5; 32]);
    let chosen = MetadataRecord::LoginSecretChosen { secret };
    check_since(SECURITY, &chosen);
}
