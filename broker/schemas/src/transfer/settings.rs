//! The settings that a copy adds to its target.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::left_behind::{Item, LeftBehind};
use crate::rest::{Api, Failure, STATE, State, escape};
use crate::{Level, Mode};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Level,
    Normalize,
    Mode,
}

impl Kind {
    fn field(self) -> &'static str {
        match self {
            Self::Level => "compatibility",
            Self::Normalize => "normalize",
            Self::Mode => "mode",
        }
    }
}

/// One setting of one subject. The empty subject has the defaults.
pub(super) struct Setting {
    pub(super) subject: String,
    pub(super) kind: Kind,
    value: Value,
}

/// The settings of `source` for which the target has no value of its own. Modes come last, as they can forbid changes.
pub(super) async fn missing(target: &impl Api, source: &State) -> Result<Vec<Setting>, Failure> {
    let state: State = target.get(STATE).await?;
    let own: BTreeSet<_> = all_of(&state)
        .into_iter()
        .map(|own| (own.subject, own.kind))
        .collect();
    let mut missing = all_of(source);
    missing.retain(|setting| !own.contains(&(setting.subject.clone(), setting.kind)));
    missing.sort_by_key(|setting| setting.kind);
    Ok(missing)
}

fn all_of(state: &State) -> Vec<Setting> {
    let mut all = Vec::new();
    let mut add = |subject: &str, kind: Kind, value: Value| {
        if !value.is_null() {
            all.push(Setting {
                subject: subject.to_owned(),
                kind,
                value,
            });
        }
    };
    for (subject, level, mode) in &state.settings {
        add(subject, Kind::Level, json!(level));
        add(subject, Kind::Mode, json!(mode));
    }
    for (subject, normalize) in &state.normalize {
        add(subject, Kind::Normalize, json!(normalize));
    }
    all
}

impl Setting {
    /// Checks the value, and writes it unless this is a dry run.
    pub(super) async fn put(&self, api: &impl Api, is_dry_run: bool) -> Result<(), LeftBehind> {
        let text = self.value.as_str().unwrap_or_default();
        let (route, fault) = match self.kind {
            Kind::Level => ("config", text.parse::<Level>().err()),
            Kind::Normalize => ("config", None),
            Kind::Mode => ("mode", text.parse::<Mode>().err()),
        };
        if let Some(why) = fault {
            return Err(self.left_behind(Failure::new(422, why)));
        }
        if is_dry_run {
            return Ok(());
        }
        let target = format!("/{route}/{}?force=true", escape(&self.subject));
        let field = self.kind.field();
        let response = api
            .call::<Value>("PUT", &target, json!({ field: self.value }))
            .await;
        let stored = response.map_err(|cause| self.left_behind(cause))?;
        // A cluster that cannot store `normalize` accepts it, but does not repeat it.
        if self.kind == Kind::Normalize && stored[field].is_null() {
            let why = "the cluster cannot store it yet: run `highwater cluster upgrade`";
            return Err(self.left_behind(Failure::new(42205, why)));
        }
        Ok(())
    }

    fn left_behind(&self, cause: Failure) -> LeftBehind {
        let name = self.kind.field().to_owned();
        LeftBehind::new(&self.subject, Item::Setting { name }, cause)
    }
}
