//! DescribeClientQuotas and AlterClientQuotas, for the limits that Kafka has, too.

use highwater_cluster::controller::quotas::checked_quota;
use highwater_kafka::error::codes::{INVALID_REQUEST, NONE, UNSUPPORTED_VERSION};
use highwater_kafka::messages::{alter_client_quotas as alter, describe_client_quotas as describe};
use highwater_protocol::messages::{self as m, Quota, QuotaEntity, QuotaLimit};

use super::{HandleKafka, KafkaCall};
use crate::api::Response;
use crate::service::eventual::Eventual;

const ENTITIES: [(&str, QuotaEntity); 3] = [
    ("user", QuotaEntity::User),
    ("client-id", QuotaEntity::Client),
    ("ip", QuotaEntity::Address),
];

/// Kafka's name of a limit, and how many of its units here are one of Kafka's.
const LIMITS: [(&str, QuotaLimit, f64); 4] = [
    ("producer_byte_rate", QuotaLimit::ProduceBytes, 1.0),
    ("consumer_byte_rate", QuotaLimit::FetchBytes, 1.0),
    ("connection_creation_rate", QuotaLimit::NewConnections, 1.0),
    ("controller_mutation_rate", QuotaLimit::NewPartitions, 60.0),
];

/// How a component of a filter selects names.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// Checks a filter. An empty result for a wrong one would say that there are no quotas.
fn check_filter(components: &[describe::ComponentData]) -> Result<(), (i16, &'static str)> {
    let mut types: Vec<&str> = Vec::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() || types.contains(&entity_type) {
            return Err((INVALID_REQUEST, "an entity type is empty or repeated"));
        }
        if !ENTITIES.iter().any(|(name, _)| *name == entity_type) {
            return Err((
                UNSUPPORTED_VERSION,
                "the entity types are user, client-id and ip",
            ));
        }
        match component.match_type {
            EXACT if component.r#match.is_none() => {
                return Err((INVALID_REQUEST, "an exact match needs a name"));
            }
            EXACT | DEFAULT | ANY => types.push(entity_type),
            _ => return Err((INVALID_REQUEST, "the match type is unknown")),
        }
    }
    if types.len() > 1 && types.contains(&"ip") {
        return Err((
            INVALID_REQUEST,
            "ip cannot be combined with user or client-id",
        ));
    }
    Ok(())
}

impl HandleKafka for describe::DescribeClientQuotasRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if let Err((error_code, message)) = check_filter(&self.components) {
            return call.now::<Self>(&describe::DescribeClientQuotasResponse {
                error_code,
                error_message: Some(message.to_owned()),
                ..describe::DescribeClientQuotasResponse::default()
            });
        }
        let to = call.to;
        call.translated::<Self, _>(
            m::DescribeQuotasRequest { reserved: false },
            move |result| match result {
                Ok(listed) => describe::DescribeClientQuotasResponse {
                    entries: Some(entries(&self, &listed.quotas)),
                    ..describe::DescribeClientQuotasResponse::default()
                },
                Err(error) => describe::DescribeClientQuotasResponse {
                    error_code: to.code::<Self>(error.code),
                    error_message: Some(error.message),
                    ..describe::DescribeClientQuotasResponse::default()
                },
            },
        )
    }
}

fn entries(
    request: &describe::DescribeClientQuotasRequest,
    quotas: &[Quota],
) -> Vec<describe::EntryData> {
    let entities = quotas.chunk_by(|a, b| (a.entity, &a.name) == (b.entity, &b.name));
    let entries = entities.filter_map(|quotas| {
        let (entity_type, _) = ENTITIES
            .into_iter()
            .find(|(_, entity)| *entity == quotas[0].entity)?;
        let name = &quotas[0].name;
        // An entity has one part here, so a filter with several selects nothing.
        let is_selected = match &request.components[..] {
            [] => !request.strict,
            [wanted] if wanted.entity_type == entity_type => match wanted.match_type {
                EXACT => name.is_some() && wanted.r#match == *name,
                DEFAULT => name.is_none(),
                _ => true,
            },
            _ => false,
        };
        let values = quotas.iter().filter_map(|quota| {
            let (key, _, units) = LIMITS
                .into_iter()
                .find(|(_, limit, _)| *limit == quota.limit)?;
            Some(describe::ValueData {
                key: key.to_owned(),
                value: quota.value? as f64 / units,
            })
        });
        let values: Vec<_> = values.collect();
        let entity = vec![describe::EntityData {
            entity_type: entity_type.to_owned(),
            entity_name: name.clone(),
        }];
        (is_selected && !values.is_empty()).then_some(describe::EntryData { entity, values })
    });
    entries.collect()
}

fn changes(entry: &alter::EntryData) -> Result<Vec<Quota>, String> {
    // A quota that cannot exist here is as good as removed.
    let has = |kind: &str| entry.entity.iter().any(|one| one.entity_type == kind);
    let is_pair = entry.entity.len() == 2 && has("user") && has("client-id");
    if is_pair && entry.ops.iter().all(|change| change.remove) {
        return Ok(Vec::new());
    }
    let is_known = |key: &str| LIMITS.iter().any(|(known, ..)| *known == key);
    let wanted = entry.ops.iter();
    let wanted = wanted.filter(|change| !change.remove || is_known(&change.key));
    let [named] = &entry.entity[..] else {
        return Err("a quota is for one user, client-id or ip, not for a combination".to_owned());
    };
    let entity = ENTITIES
        .into_iter()
        .find(|(name, _)| *name == named.entity_type);
    let (_, entity) = entity.ok_or("a quota is for a user, a client-id or an ip")?;
    let changes = wanted.map(|change| {
        let limit = LIMITS.into_iter().find(|(key, ..)| *key == change.key);
        let (_, limit, units) = limit
            .ok_or_else(|| format!("the quotas are {}", LIMITS.map(|(key, ..)| key).join(", ")))?;
        // Negative numbers and NaN become 0, which is refused.
        let value = (!change.remove).then(|| (change.value * units).round() as u64);
        let quota = Quota {
            entity,
            name: named.entity_name.clone(),
            limit,
            value,
        };
        checked_quota(&quota).map_err(|error| error.to_string())
    });
    changes.collect()
}

impl HandleKafka for alter::AlterClientQuotasRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let wanted: Vec<_> = self.entries.iter().map(changes).collect();
        let quotas = wanted
            .iter()
            .flatten()
            .flatten()
            .filter(|_| !self.validate_only);
        let request = m::AlterQuotasRequest {
            quotas: quotas.cloned().collect(),
        };
        call.translated::<Self, _>(request, move |result| {
            let entries = self.entries.into_iter().zip(wanted).map(|(entry, wanted)| {
                let (error_code, error_message) = match (&result, wanted) {
                    (Err(error), _) => (to.code::<Self>(error.code), Some(error.message.clone())),
                    (Ok(_), Err(message)) => (INVALID_REQUEST, Some(message)),
                    (Ok(_), Ok(_)) => (NONE, None),
                };
                alter::EntryResult {
                    error_code,
                    error_message,
                    entity: entry.entity,
                }
            });
            alter::AlterClientQuotasResponse {
                entries: entries.collect(),
                ..alter::AlterClientQuotasResponse::default()
            }
        })
    }
}
