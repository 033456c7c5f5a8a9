//! Tests of the decisions about users and tokens.

use highwater_protocol::messages::{Acl, AclOperation, ResourceKind};

use super::*;
use crate::controller::test_cluster::replay;

const NOW: Timestamp = Timestamp::from_millis(5000);

fn cluster() -> ClusterImage {
    replay(&[MetadataRecord::MetadataVersionRaised { version: SECURITY }])
}

/// Applies a decision twice, and checks that a snapshot has its result.
fn decide<R>(
    image: &mut ClusterImage,
    decide: impl FnOnce(&ClusterImage) -> Result<Decision<R>, ControllerError>,
) -> Result<R, ErrorCode> {
    let decision = decide(image).map_err(|error| error.code())?;
    for record in decision.records.iter().chain(&decision.records) {
        image.apply(record).unwrap();
    }
    assert_eq!(replay(&image.snapshot()), *image);
    Ok(decision.reply)
}

fn keys(hash: ScramHash, salt: u8) -> PasswordKeys {
    PasswordKeys {
        hash,
        salt: Masked::new([salt; 16]),
        iterations: 4096,
        stored_key: Masked::new(vec![1; hash.key_bytes()]),
        server_key: Masked::new(vec![2; hash.key_bytes()]),
    }
}

fn alter(
    image: &mut ClusterImage,
    name: &str,
    change: impl FnOnce(&mut AlterUserRequest),
) -> Result<User, ErrorCode> {
    let mut request = AlterUserRequest {
        name: name.to_owned(),
        presence: UserPresence::Any,
        administrator: None,
        set: Vec::new(),
        remove: Vec::new(),
    };
    change(&mut request);
    decide(image, |image| {
        alter_user(image, &request, &Masked::new(name))
    })
}

fn token(image: &mut ClusterImage, name: &str, user: &str, digest: u8) -> Result<Token, ErrorCode> {
    let request = CreateTokenRequest {
        name: name.to_owned(),
        user: user.to_owned(),
        digest: Masked::new([digest; 32]),
        expires: None,
    };
    decide(image, |image| create_token(image, &request))
}

#[test]
fn altering_a_user_keeps_the_fields_that_the_request_omits() {
    let image = &mut cluster();
    let [short, long] = ScramHash::ALL.map(|hash| keys(hash, 1));
    alter(image, "a", |r| r.set = vec![long.clone()]).unwrap();
    alter(image, "a", |r| r.administrator = Some(true)).unwrap();
    let user = alter(image, "a", |r| r.set = vec![short.clone()]).unwrap();
    assert_eq!(user.passwords, [short, long.clone()]);
    let user = alter(image, "a", |r| r.remove = vec![ScramHash::Sha256]).unwrap();
    assert_eq!(user.passwords, [long]);
    assert!(image.security().is_administrator("a"));
    alter(image, "b", |_| {}).unwrap();
    assert!(!image.security().is_administrator("b"));
    let secret = image.security().identities().secret();
    assert_eq!(secret, Some(&Masked::new("a")), "it never changes");
}

#[test]
fn creating_a_user_is_idempotent_and_never_overwrites_an_existing_one() {
    let image = &mut cluster();
    let mut create = |set: Vec<PasswordKeys>| {
        alter(image, "a", |r| {
            (r.presence, r.set) = (UserPresence::Absent, set);
        })
    };
    create(vec![keys(ScramHash::Sha256, 1)]).unwrap();
    create(vec![keys(ScramHash::Sha256, 1)]).unwrap();
    for other in [vec![keys(ScramHash::Sha256, 2)], Vec::new()] {
        assert_eq!(create(other), Err(ErrorCode::IdentityExists));
    }
    let missing = alter(image, "b", |r| r.presence = UserPresence::Present);
    assert_eq!(missing, Err(ErrorCode::IdentityNotFound));
}

#[test]
fn invalid_user_names_and_scram_credentials_are_refused() {
    let image = &mut cluster();
    for name in ["", "*", "ANONYMOUS", "a\nb", &"a".repeat(257)] {
        assert_eq!(alter(image, name, |_| {}), Err(ErrorCode::InvalidRequest));
    }
    let damages: [fn(&mut AlterUserRequest); 6] = [
        |r| r.set[0].iterations = 4095,
        |r| r.set[0].iterations = 65_537,
        |r| r.set[0].salt = Masked::new([0; 7]),
        |r| r.set[0].stored_key = Masked::default(),
        |r| r.set.push(keys(ScramHash::Sha256, 2)),
        |r| r.remove.push(ScramHash::Sha256),
    ];
    for damage in damages {
        let refused = alter(image, "a", |r| {
            r.set = vec![keys(ScramHash::Sha256, 1)];
            damage(r);
        });
        assert_eq!(refused, Err(ErrorCode::InvalidRequest));
    }
}

#[test]
fn the_last_administrator_cannot_be_deleted_or_demoted() {
    let image = &mut cluster();
    let first = |image: &ClusterImage| create_first_user(image, Vec::new(), &Masked::new("s"));
    assert_eq!(decide(&mut ClusterImage::default(), first), Ok(false));
    assert_eq!(decide(image, first), Ok(true));
    let delete = |image: &ClusterImage| delete_user(image, FIRST_USER, NOW);
    assert_eq!(decide(image, delete), Err(ErrorCode::PreconditionFailed));
    let demoted = alter(image, FIRST_USER, |r| r.administrator = Some(false));
    assert_eq!(demoted, Err(ErrorCode::PreconditionFailed));
    alter(image, "b", |r| r.administrator = Some(true)).unwrap();
    assert_eq!(decide(image, delete), Ok(0));
    assert_eq!(decide(image, first), Ok(false));
}

#[test]
fn a_user_change_is_refused_if_no_administrator_could_log_in_afterwards() {
    let image = &mut cluster();
    let with_password = alter(image, "a", |r| {
        (r.administrator, r.set) = (Some(true), vec![keys(ScramHash::Sha256, 1)]);
    });
    let with_password = with_password.unwrap();
    let without = alter(image, "b", |r| r.administrator = Some(true)).unwrap();
    let plain = alter(image, "c", |r| r.set = vec![keys(ScramHash::Sha256, 1)]).unwrap();
    for (name, after, certified, is_allowed) in [
        ("a", None, None, false),
        ("a", Some(&plain), None, false),
        ("a", Some(&without), None, false),
        ("a", None, Some("a"), false),
        ("a", None, Some("c"), false),
        ("a", None, Some("b"), true),
        ("a", Some(&without), Some("a"), true),
        ("a", Some(&with_password), None, true),
        ("b", None, None, true),
        ("c", None, None, true),
    ] {
        let checked = check_login_remains(image, name, after, certified);
        assert_eq!(
            checked.is_ok(),
            is_allowed,
            "{name} {after:?} {certified:?}"
        );
    }
}

#[test]
fn a_token_becomes_invalid_when_it_is_revoked_or_its_user_is_deleted() {
    let image = &mut cluster();
    assert_eq!(token(image, "t", "a", 1), Err(ErrorCode::IdentityNotFound));
    for name in ["a", "b"] {
        alter(image, name, |_| {}).unwrap();
    }
    for (name, user, digest) in [("t", "a", 1), ("t", "a", 1), ("u", "a", 2), ("v", "b", 3)] {
        token(image, name, user, digest).unwrap();
    }
    assert_eq!(token(image, "t", "a", 4), Err(ErrorCode::IdentityExists));
    assert_eq!(token(image, "w", "b", 1), Err(ErrorCode::InvalidRequest));
    let valid = |image: &ClusterImage| {
        let identities = image.security().identities();
        [1, 2, 3].map(|byte| {
            identities
                .token_by_digest(&Masked::new([byte; 32]))
                .is_some()
        })
    };
    decide(image, |image| revoke_token(image, "t")).unwrap();
    assert_eq!(valid(image), [false, true, true]);
    assert_eq!(decide(image, |image| delete_user(image, "a", NOW)), Ok(1));
    alter(image, "a", |_| {}).unwrap();
    assert_eq!(valid(image), [false, false, true]);
}

#[test]
fn the_end_of_a_password_revokes_the_tokens_of_its_user_and_no_other_change_does() {
    let image = &mut cluster();
    let password = |salt| ScramHash::ALL.map(|hash| keys(hash, salt)).to_vec();
    let tokens = |image: &ClusterImage| -> Vec<String> {
        let all = image.security().identities().tokens();
        all.map(|(name, _)| name.to_owned()).collect()
    };
    for (name, digest) in [("a", 1), ("b", 2)] {
        alter(image, name, |_| {}).unwrap();
        token(image, name, name, digest).unwrap();
    }
    alter(image, "a", |r| r.set = password(1)).unwrap();
    alter(image, "a", |r| r.administrator = Some(true)).unwrap();
    assert_eq!(tokens(image), ["a", "b"]);
    alter(image, "a", |r| r.set = password(2)).unwrap();
    assert_eq!(tokens(image), ["b"]);

    token(image, "a", "a", 3).unwrap();
    alter(image, "a", |r| r.set = password(2)).unwrap();
    assert_eq!(tokens(image), ["a", "b"], "the request was repeated");
    alter(image, "a", |r| r.remove = ScramHash::ALL.to_vec()).unwrap();
    assert_eq!(tokens(image), ["b"]);
}

#[test]
fn a_deleted_user_loses_its_allowing_rules_and_its_certificates_but_not_its_denials() {
    let rule = |user| Acl::allow(user, AclOperation::Read, ResourceKind::Topic, "orders");
    let kept = [rule("User:*"), rule("User:a").denying(), rule("Group:a")];
    for version in [SECURITY, ENDED_CERTIFICATES] {
        let image = &mut replay(&[MetadataRecord::MetadataVersionRaised { version }]);
        alter(image, "a", |_| {}).unwrap();
        for acl in [rule("User:a"), rule("User:a").prefixed()]
            .into_iter()
            .chain(kept.clone())
        {
            image.apply(&MetadataRecord::AclAdded { acl }).unwrap();
        }
        decide(image, |image| delete_user(image, "a", NOW)).unwrap();
        assert_eq!(image.security().acls().iter().collect::<Vec<_>>(), kept);

        alter(image, "a", |_| {}).unwrap();
        let identities = image.security().identities();
        let has_ended = [("a", 5000), ("a", 5001), ("b", 5000)].map(|(name, issued)| {
            identities.has_ended_certificate(name, Timestamp::from_millis(issued))
        });
        assert_eq!(has_ended, [version == ENDED_CERTIFICATES, false, false]);
    }
}
