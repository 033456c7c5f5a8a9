//! The settings of a topic.

use highwater_client::ConfigSource;
use highwater_diagnosis::{Expiry, with_unit};
use highwater_protocol::messages::ConfigChange;
use maud::{Html, html};

use super::{Tab, head, queues};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Page, Section, Tone};
use crate::visit::{PageResult, Problem, Visit};

pub(crate) async fn page(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    let mut settings = visit.admin().describe_configs(name, None).await?;
    settings.sort_by_key(|setting| setting.source != ConfigSource::Topic);
    let configure = address::topic(name) + "/configure";
    let rows = html! {
        @for setting in &settings {
            tr data-key=(setting.key) {
                td.key { (setting.key) }
                td.value.own[setting.source == ConfigSource::Topic] { (setting.value) }
                td.nowrap {
                    @match setting.source {
                        ConfigSource::Topic => span.tag.accent { "this topic" },
                        ConfigSource::Broker => span.tag { "broker" },
                        ConfigSource::Default => span.muted { "default" },
                    }
                }
                td.doc { (crate::pages::settings::meaning(&setting.doc)) }
                td.acts { (look::link(&visit, &address::with(&configure, &[("key", &setting.key)]), "Change")) }
            }
        }
    };
    let body = html! {
        (head(&visit, name, Tab::Settings))
        (look::table(&["Setting", "Value", "Source", "Meaning", ""], rows))
    };
    Ok(Page::new(Section::Topics, name).render(&visit, body))
}

pub(crate) async fn configure(visit: Visit) -> PageResult {
    let (name, admin) = (visit.part("topic"), visit.admin());
    let key = visit.fields.get("key").unwrap_or("retention.ms");
    let settings = admin.describe_configs(name, Some(&[key])).await?;
    let missing = || Problem::not_found(format!("There is no setting {key}."));
    let setting = settings.first().ok_or_else(missing)?;
    // The address may have an alias.
    let key = setting.key.as_str();
    let back = address::topic(name) + "/settings";
    let may_delete = key.starts_with("retention") || key == "cleanup.policy";
    let plan = async {
        let value = visit.fields.all("value").next().map(str::trim);
        let value = value.filter(|value| *value != setting.value);
        let value = value.ok_or_else(|| Problem::incomplete("Enter another value."))?;
        let change = [(key, Some(value).filter(|value| !value.is_empty()))];
        admin.validate_configs(name, change).await?;
        let mut losses = Html::default();
        if may_delete {
            losses = expiring(&visit, name, key, value).await;
        }
        let effect = html! {
            p {
                code { (key) } " changes from " b { (setting.value) } " to "
                @if value.is_empty() { "the broker's value" } @else { b { (with_unit(key, value)) } } ", at once."
                @if may_delete {
                    " Records that the new value does not keep are deleted, and do not come back."
                }
            }
            (losses)
        };
        let command = match value {
            "" => visit.command(&["topic", "config", name, "unset", key]),
            _ => visit.command(&["topic", "config", name, "set", &format!("{key}={value}")]),
        };
        let (admin, visit, back) = (&admin, &visit, &back);
        Ok(Plan::new(effect, command, async move {
            admin.alter_configs(name, change).await?;
            Ok(visit.done(back, format!("{key} is changed.")))
        })
        .pinned(""))
    };
    let inputs = html! {
        input type="hidden" name="key" value=(key);
        p { (look::prose(&setting.doc)) }
        (action::input(&visit, "value", key, &setting.value, "Leave it empty to use the broker's value."))
    };
    let title = format!("Change a setting of {name}");
    let mut action = Action::new(title, "Change setting", &back);
    if may_delete {
        action = action.typed(name);
    }
    action.inputs(inputs).run(&visit, plan.await).await
}

/// The records that a value does not keep, and who loses them. An empty value is the broker's.
async fn expiring(visit: &Visit, name: &str, key: &str, value: &str) -> Html {
    let change = [ConfigChange {
        key: key.to_owned(),
        value: (!value.is_empty()).then(|| value.to_owned()),
    }];
    let expiry = match Expiry::of(&visit.admin(), name, &change).await {
        Ok(Some(expiry)) => expiry,
        Ok(None) => return Html::default(),
        Err(error) => return look::missing("the number of those records", error),
    };
    if expiry.records == 0 {
        return html! { p { "It keeps all present records for now." } };
    }
    let losses = queues::on_trim(visit, name, &expiry.kept).await;
    let text = html! { "Up to " b { (look::count(expiry.records, "record")) } " of " (look::number(expiry.of)) " will be deleted." };
    html! { (look::notice(Tone::Warning, text)) (losses) }
}
