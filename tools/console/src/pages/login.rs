//! Logging in and out. These pages come before there is a viewer.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use highwater_protocol::principal::is_user_name;
use maud::html;

use crate::address;
use crate::dispatch::Peer;
use crate::look::{Header, Page, Section};
use crate::problem::wants_page;
use crate::viewers::{LoginError, ViewerError, Viewers};
use crate::visit::{Fields, PageResult, Problem, see_other};

/// The response to a stranger who asks for `target`.
pub(crate) fn demand(request: &Parts, target: &str) -> PageResult {
    if !wants_page(request) {
        return Err(Problem::new(StatusCode::UNAUTHORIZED, "Log in first."));
    }
    let next = Some(target).filter(|target| *target != "/" && request.method == Method::GET);
    let fields = &[("next", next.unwrap_or_default())];
    Ok(see_other(&address::with("/login", fields)))
}

pub(crate) async fn respond(
    viewers: &Viewers,
    peer: Peer,
    request: &Parts,
    fields: &Fields,
) -> PageResult {
    let next = fields.get("next").filter(|next| is_own(next));
    let next = next.unwrap_or("/");
    let with_cookie =
        |cookie| Ok(([(header::SET_COOKIE, cookie)], see_other(next)).into_response());
    let is_post = match (&request.method, request.uri.path()) {
        (&Method::POST, "/logout") => return with_cookie(viewers.log_out(&request.headers, peer)),
        (&Method::POST, "/login") => true,
        (&Method::GET, "/login") => false,
        _ => return Err(Problem::wrong_method()),
    };
    // A password must never be combined with the console's own certificate.
    if viewers.key().is_some() {
        let message = "This console acts with the credentials of the person who started it.";
        let problem = Problem::new(StatusCode::UNAUTHORIZED, message)
            .hint("Open the address that highwater console has printed; it contains the key.");
        return with_cookie(viewers.unlock(peer, fields.text("key")).ok_or(problem)?);
    }
    // An open cluster accepts passwords but enforces no rules, so a login there must not raise the level.
    match viewers.admit_stranger().await {
        Ok(_) => return Ok(see_other(next)),
        Err(ViewerError::Unreachable(error)) => return Err(Problem::unreachable(&error)),
        Err(ViewerError::NeedsLogin) => {}
    }
    if !is_post {
        return Ok(form(next, "", None));
    }
    let (user, password) = (fields.text("user").trim(), fields.text("password"));
    let outcome = match is_user_name(user) {
        true => viewers.log_in(peer, user, password).await,
        false => Err(LoginError::Wrong),
    };
    let problem = match outcome {
        Ok(cookie) => {
            viewers.log_out(&request.headers, peer);
            return with_cookie(cookie);
        }
        Err(LoginError::Wrong) => Problem::new(
            StatusCode::UNAUTHORIZED,
            "The user or the password is wrong.",
        ),
        Err(LoginError::TooMany) => Problem::new(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many logins from your address have failed. Try again in ten seconds.",
        ),
        Err(LoginError::Unreachable(error)) => Problem::unreachable(&error),
    };
    Ok(form(next, user, Some(&problem)))
}

/// Whether an address is on this console. Browsers read `//` and `/\` as the start of a host, and drop tabs.
fn is_own(address: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'\\';
    address.starts_with('/') && !address.starts_with("//") && address.bytes().all(is_plain)
}

fn form(next: &str, user: &str, problem: Option<&Problem>) -> Response {
    let body = html! {
        form.stack.login method="post" action="/login" {
            h1 { "Log in" }
            p.muted { "As a user of the cluster. You see and change what its rules allow." }
            @if let Some(problem) = problem { (problem.notice()) }
            input type="hidden" name="next" value=(next);
            label {
                span { "User" }
                input name="user" value=(user) autocomplete="username" autocapitalize="off" spellcheck="false" required
                    autofocus[user.is_empty()];
            }
            label {
                span { "Password" }
                input type="password" name="password" autocomplete="current-password" required autofocus[!user.is_empty()];
            }
            button.primary { "Log in" }
            small {
                "The first user is " code { "admin" } ". Its password is in " code { "user-admin/password" }
                ", beside the certificates."
            }
        }
    };
    let status = problem.map_or(StatusCode::OK, |problem| problem.status);
    let page = Page::new(Section::None, "Log in").still().status(status);
    page.render_with(&Header::default(), None, &body)
}
