//! The language of `where`, which the console shares with `highwater consume --where`.

pub(super) use highwater_registry::filter::{Case, Filter, FilterResult};
