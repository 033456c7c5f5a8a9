//! Reads the protocol's enums from the words that responses use for them, the parameters of a query, and the name in a path.

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    AclOperation, AclPattern, AclPermission, QuotaEntity, QuotaLimit, ResourceKind,
};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use super::AdminError;
use super::routes::shown;

/// An enum with a list of its values.
pub(super) trait Listed: Serialize + Copy + 'static {
    const VALUES: &[Self];
}

macro_rules! listed {
    ($( $name:ident => $values:expr; )*) => {
        $( impl Listed for $name { const VALUES: &[Self] = &$values; } )*
    };
}

listed! {
    AclOperation => Self::ALL;
    AclPattern => [Self::Literal, Self::Prefixed];
    AclPermission => [Self::Allow, Self::Deny];
    QuotaEntity => Self::ALL;
    QuotaLimit => Self::ALL;
    ResourceKind => Self::ALL;
}

/// A value of an enum in a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Word<T>(pub(super) T);

impl<'de, T: Listed> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let word = json!(String::deserialize(input)?);
        let found = T::VALUES.iter().find(|value| json!(value) == word);
        found.copied().map(Self).ok_or_else(|| {
            let words = json!(T::VALUES).to_string().replace('"', "");
            D::Error::custom(format_args!("expected one of {words}"))
        })
    }
}

pub(super) type Parameters<T> = Result<Query<T>, QueryRejection>;

pub(super) fn parameters<T>(query: Parameters<T>) -> Result<T, AdminError> {
    let Query(parameters) = query.map_err(|error| {
        AdminError::of_broker(ErrorCode::InvalidRequest, shown(&error.body_text()))
    })?;
    Ok(parameters)
}

/// The name in a path. It may have any characters, escaped as in all paths.
pub(super) type NamePath = Result<Path<String>, PathRejection>;

/// `invalid` is the error of a path that cannot be decoded.
pub(super) fn name_in(path: NamePath, invalid: ErrorCode) -> Result<String, AdminError> {
    let Path(name) =
        path.map_err(|error| AdminError::of_broker(invalid, shown(&error.body_text())))?;
    Ok(name)
}
