//! The routes `/config` and `/mode`. The empty subject stands for the defaults.

use highwater_coordinator::schemas::{Change, Schemas};
use highwater_protocol::messages::AclOperation::{AlterConfigs, Describe};
use highwater_protocol::schema_record::{Level, Mode};
use highwater_schemas::rest::Failure;
use serde_json::{Map, Value, json};

use super::fields::check_body;
use super::json;
use super::routes::{Plan, RegistryRequest};

/// A string without its quotes, and any other value as JSON.
fn text_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), String::from)
}

/// The configuration or the mode of a subject.
struct Setting {
    shown: Value,
    /// Whether the subject has it, and does not only inherit it.
    is_own: bool,
    /// The error code of a GET if it has not.
    unset_code: u32,
    removal: Change,
}

fn mode(schemas: &Schemas, subject: &str) -> Setting {
    let own = schemas.settings().get(subject);
    Setting {
        shown: json!({ "mode": schemas.mode(subject).name() }),
        is_own: own.is_some_and(|own| own.mode.is_some()),
        unset_code: 40409,
        removal: Change::Mode(subject.to_owned(), None),
    }
}

impl RegistryRequest<'_> {
    /// Reads, sets or removes the mode or the configuration of a subject.
    pub(super) fn setting(
        &self,
        method: &str,
        is_mode: bool,
        subject: &str,
    ) -> Result<Plan, Failure> {
        match method {
            "GET" if subject.is_empty() => {}
            "GET" => self.check(Describe, subject)?,
            _ => self.check(AlterConfigs, subject)?,
        }
        let setting = match (method, is_mode) {
            ("PUT", true) => return self.set_mode(subject),
            ("PUT", false) => return self.configure(subject),
            (_, true) => self.look(|schemas| Ok(mode(schemas, subject)))?,
            (_, false) => self.look(|schemas| Ok(self.configuration(schemas, subject)))?,
        };
        let is_read = method == "GET";
        if !setting.is_own && !subject.is_empty() && !self.flag("defaultToGlobal") {
            return Err(Failure::new(
                if is_read { setting.unset_code } else { 40401 },
                format!("subject {subject} has no such setting of its own"),
            ));
        }
        let response = json(&setting.shown);
        let change = if is_read {
            Change::Confirm
        } else {
            setting.removal
        };
        Ok(Plan::new(change, move |_| response))
    }

    fn configuration(&self, schemas: &Schemas, subject: &str) -> Setting {
        let own_level = schemas.settings().get(subject).and_then(|own| own.level);
        let own_normalize = schemas.normalize().get(subject);
        let inherited = schemas
            .normalize()
            .get("")
            .filter(|_| self.flag("defaultToGlobal"));
        let mut shown = json!({ "compatibilityLevel": self.level(schemas, subject).name() });
        if let Some(normalize) = own_normalize.or(inherited) {
            shown["normalize"] = Value::Bool(*normalize);
        }
        Setting {
            shown,
            is_own: own_level.is_some() || own_normalize.is_some(),
            unset_code: 40408,
            removal: Change::Unconfigure(subject.to_owned()),
        }
    }

    /// The fields of the body that are not null.
    fn given_settings(&self) -> Result<Map<String, Value>, Failure> {
        let mut body: Map<String, Value> = self.body()?;
        check_body(&self.fields, &body)?;
        body.retain(|_, value| !value.is_null());
        Ok(body)
    }

    fn configure(&self, subject: &str) -> Result<Plan, Failure> {
        let body = self.given_settings()?;
        let invalid_level =
            |reason: String| Failure::new(42203, format!("Invalid compatibility level: {reason}"));
        if body.is_empty() {
            return Err(invalid_level("the request sets nothing".to_owned()));
        }
        let (mut shown, mut level, mut normalize) = (json!({}), None, None);
        if let Some(value) = body.get("compatibility").or(body.get("compatibilityLevel")) {
            level = Some(text_of(value).parse::<Level>().map_err(invalid_level)?);
            shown["compatibility"] = value.clone();
        }
        if let Some(value) = body.get("normalize") {
            let value = text_of(value).to_ascii_lowercase().parse::<bool>();
            let value =
                value.map_err(|_| Failure::new(400, "`normalize` must be true or false"))?;
            normalize = Some(value);
            shown["normalize"] = Value::Bool(value);
        }
        let change = match (level, normalize) {
            (None, None) => Change::Confirm,
            _ => Change::Configure {
                subject: subject.to_owned(),
                level,
                normalize,
            },
        };
        Ok(Plan::new(change, move |_| json(&shown)))
    }

    fn set_mode(&self, subject: &str) -> Result<Plan, Failure> {
        let value = self.given_settings()?.remove("mode").unwrap_or_default();
        let mode = text_of(&value).parse::<Mode>();
        let mode = mode.map_err(|error| Failure::new(42204, format!("Invalid mode: {error}")))?;
        let is_in_use = |schemas: &Schemas| {
            let mut meant = schemas
                .subjects()
                .filter(|one| subject.is_empty() || *one == subject);
            Ok(schemas.mode(subject) != Mode::Import
                && meant.any(|one| schemas.versions(one, false).next().is_some()))
        };
        if mode == Mode::Import && !self.flag("force") && self.look(is_in_use)? {
            return Err(Failure::new(
                42205,
                "there are schemas already: mode IMPORT needs force=true",
            ));
        }
        let change = Change::Mode(subject.to_owned(), Some(mode));
        Ok(Plan::new(change, move |_| json(&json!({ "mode": value }))))
    }
}
