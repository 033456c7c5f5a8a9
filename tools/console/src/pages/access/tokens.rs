//! The bearer tokens of the admin endpoint.

use highwater_client::moment::now;
use highwater_client::{Timestamp, TokenDescription};
use highwater_protocol::units::parse_duration;
use maud::{Html, html};

use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Listing, Tone};
use crate::visit::{PageResult, Problem, Visit};

pub(crate) async fn page(visit: Visit) -> PageResult {
    let tokens = visit.admin().list_tokens().await;
    let content = tokens.map(|tokens| list(&visit, &tokens));
    let button = look::button(&visit, "/access/tokens/create", "Create a token");
    Ok(super::tab(&visit, "Tokens", button, content).await)
}

fn list(visit: &Visit, tokens: &[TokenDescription]) -> Html {
    if tokens.is_empty() {
        return html! { section.empty { h2 { "No tokens" } p { "With a token, Prometheus or a script uses the admin endpoint as one of the users." } } };
    }
    let (shown, pager) = Listing::new(visit).page(tokens);
    let rows = html! {
        @for token in shown {
            tr data-key=(token.name) {
                td.name { (token.name) }
                td { (token.user) }
                td {
                    @match token.expires {
                        None => span.muted { "never" },
                        Some(at) => { (look::time(at.millis())) @if at <= now() { " " (look::state(Tone::Bad, "expired")) } },
                    }
                }
                td.acts { (look::link(visit, &address::with("/access/tokens/revoke", &[("name", &token.name)]), "Revoke")) }
            }
        }
    };
    html! { (look::table(&["Token", "User", "Expires", ""], rows)) (pager) }
}

pub(crate) async fn create(visit: Visit) -> PageResult {
    let inputs = html! {
        (action::input(&visit, "name", "Name", "", "The name under which it is listed and revoked."))
        div.pair {
            (action::input(&visit, "user", "User", "", "The bearer has the rights of this user."))
            (action::input(&visit, "lifetime", "Lifetime", "90d", "Such as 1h or 365d, or forever."))
        }
    };
    let action = Action::new("Create a token", "Create token", "/access/tokens");
    action.inputs(inputs).run(&visit, creation(&visit)).await
}

fn creation(visit: &Visit) -> Result<Plan<'_>, Problem> {
    let name = visit.fields.needed("name", "Enter a name.")?;
    let user = visit.fields.needed("user", "Enter a user.")?;
    let mut words = vec!["token", "create", name, "--for", user];
    let expires = match visit.fields.get("lifetime").map_or("90d", str::trim) {
        "forever" => {
            words.push("--forever");
            None
        }
        text => {
            words.extend(["--lifetime", text]);
            let lifetime = parse_duration(text)
                .map_err(|error| Problem::bad(format!("The lifetime {error}.")))?;
            let millis = i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX);
            let end = now().millis().saturating_add(millis);
            Some(Timestamp::from_millis(end))
        }
    };
    let effect = html! {
        p { "The bearer acts as " b { (user) } " until " @match expires { Some(at) => (look::time(at.millis())), None => "the token is revoked" } "." }
    };
    Ok(Plan::new(effect, visit.command(&words), async move {
        let token = visit.admin().create_token(name, user, expires).await?;
        let (title, token) = (format!("The token {name}"), token.expose());
        Ok(super::secret(visit, &title, token, "/access/tokens"))
    }))
}

pub(crate) async fn revoke(visit: Visit) -> PageResult {
    let name = visit.fields.chosen("name", "token")?;
    let effect = html! { p { "All brokers refuse the token from now on." } };
    let plan = Plan::new(effect, visit.command(&["token", "revoke", name]), async {
        visit.admin().revoke_token(name).await?;
        Ok(visit.done("/access/tokens", format!("Token {name} is revoked.")))
    });
    let title = format!("Revoke {name}?");
    let action = Action::new(title, "Revoke token", "/access/tokens");
    let action = action.inputs(action::hidden(&visit, "name"));
    action.dangerous().run(&visit, Ok(plan)).await
}
