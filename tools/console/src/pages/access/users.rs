//! The users of the cluster.

use highwater_client::{AdminError, Secret, UserChange, UserDescription};
use highwater_security::random;
use maud::{Html, html};

use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Listing};
use crate::visit::{PageResult, Problem, Visit};

pub(crate) async fn page(visit: Visit) -> PageResult {
    let users = visit.admin().list_users().await;
    let content = users.map(|users| list(&visit, &users));
    let buttons = html! {
        @if let Some(user) = &visit.viewer.session.user {
            (look::button(&visit, &address::with("/access/users/password", &[("name", user)]), "Change my password"))
        }
        (look::button(&visit, "/access/users/create", "Create a user"))
    };
    Ok(super::tab(&visit, "Users", buttons, content).await)
}

fn list(visit: &Visit, users: &[UserDescription]) -> Html {
    if users.is_empty() {
        return html! { section.empty { h2 { "No users yet" } p { "Applications can get their passwords before the cluster is secured." } } };
    }
    let listing = Listing::new(visit);
    let users: Vec<_> = users.iter().filter(|u| listing.matches(&u.name)).collect();
    let (shown, pager) = listing.page(&users);
    let rows = html! {
        @for user in shown {
            @let action = |page: &str, text| look::link(visit, &address::with(&format!("/access/users/{page}"), &[("name", &user.name)]), text);
            tr data-key=(user.name) {
                td.name { (user.name) }
                td {
                    @if user.administrator { span.tag.accent { "administrator" } }
                    @else { a href=(address::with("/access/rules", &[("q", &format!("User:{}", user.name))])) { "by rules" } }
                }
                td { @if user.passwords.is_empty() { span.muted { "none" } } @else { "set" } }
                td.acts {
                    (action("password", "Set password"))
                    (action("role", if user.administrator { "Demote" } else { "Promote" }))
                    (action("delete", "Delete"))
                }
            }
        }
    };
    html! { (listing.toolbar("Filter by name", html! {})) (look::table(&["User", "Rights", "Password", ""], rows)) (pager) }
}

fn password_input() -> Html {
    html! {
        label {
            span { "Password" }
            input type="password" name="password" autocomplete="new-password";
            small { "Leave it empty to get a random one, which is shown once." }
        }
    }
}

/// Sets the password of the form, or makes one up and shows it.
async fn save(visit: &Visit, name: &str, change: UserChange, is_new: bool) -> PageResult {
    let entered = visit.fields.get("password");
    let password = entered.map_or_else(random::text::<24>, str::to_owned);
    let change = change.password(Secret::new(password.clone()));
    let saved = match is_new {
        true => visit.admin().create_user(change).await,
        false => visit.admin().alter_user(change).await,
    };
    // Otherwise nobody might know the password that is in force.
    if entered.is_none() && saved.as_ref().is_err_and(AdminError::may_have_committed) {
        let title =
            format!("The cluster did not respond, but this may now be the password of {name}");
        return Ok(super::secret(visit, &title, &password, "/access"));
    }
    saved?;
    if entered.is_some() {
        return Ok(visit.done("/access", format!("The password of {name} is set.")));
    }
    let title = format!("The password of {name}");
    Ok(super::secret(visit, &title, &password, "/access"))
}

pub(crate) async fn create(visit: Visit) -> PageResult {
    let is_administrator = visit.fields.has("administrator");
    let plan = visit.fields.needed("name", "Enter a name.").map(|name| {
        let words = ["user", "create", name, "--administrator"];
        let command = visit.command(&words[..3 + usize::from(is_administrator)]);
        let change = UserChange::new(name).administrator(is_administrator);
        let effect = html! { p { b { (name) } " may do " @if is_administrator { "everything" } @else { "only what rules allow" } "." } };
        Plan::new(effect, command, save(&visit, name, change, true))
    });
    let inputs = html! {
        (action::input(&visit, "name", "Name", "", ""))
        (password_input())
        (action::checkbox(&visit, "administrator", "Administrator"))
    };
    let action = Action::new("Create a user", "Create user", "/access");
    action.inputs(inputs).run(&visit, plan).await
}

pub(crate) async fn password(visit: Visit) -> PageResult {
    let name = visit.fields.chosen("name", "user")?;
    let effect = html! { p { "Connections that have logged in with the old password are closed, also those of this console. If there is an old password, the user's tokens are revoked." } };
    let work = save(&visit, name, UserChange::new(name), false);
    let plan = Plan::new(effect, visit.command(&["user", "password", name]), work);
    let inputs = html! { (action::hidden(&visit, "name")) (password_input()) };
    let title = format!("Set the password of {name}");
    let action = Action::new(title, "Set password", "/access");
    action.inputs(inputs).run(&visit, Ok(plan)).await
}

pub(crate) async fn role(visit: Visit) -> PageResult {
    let name = visit.fields.chosen("name", "user")?;
    let users = visit.admin().list_users().await?;
    let user = users.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Problem::not_found(format!("There is no user {name}.")))?;
    let (verb, button, permissions) = match user.administrator {
        true => ("demote", "Demote", "only what rules allow"),
        false => ("promote", "Promote", "everything, whatever the rules say"),
    };
    let effect = html! { p { b { (name) } " may then do " (permissions) "." } };
    let plan = Plan::new(effect, visit.command(&["user", verb, name]), async {
        let change = UserChange::new(name).administrator(!user.administrator);
        visit.admin().alter_user(change).await?;
        Ok(visit.done("/access", format!("The rights of {name} are changed.")))
    });
    // Pinned, so that sending the form twice does not undo it.
    let title = format!("{button} {name}?");
    let action = Action::new(title, button, "/access");
    let action = action.inputs(action::hidden(&visit, "name")).dangerous();
    action.run(&visit, Ok(plan.pinned(""))).await
}

pub(crate) async fn delete(visit: Visit) -> PageResult {
    let name = visit.fields.chosen("name", "user")?;
    let effect = html! { p { "The user's connections are closed, its tokens and certificates are refused, and the rules that allow it something are removed." } };
    let plan = Plan::new(effect, visit.command(&["user", "delete", name]), async {
        visit.admin().delete_user(name).await?;
        Ok(visit.done("/access", format!("User {name} is deleted.")))
    });
    let title = format!("Delete {name}?");
    let action = Action::new(title, "Delete user", "/access");
    let action = action.inputs(action::hidden(&visit, "name"));
    action.typed(name).run(&visit, Ok(plan)).await
}
