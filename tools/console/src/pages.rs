//! The pages, and their routes.

mod access;
mod broker;
mod brokers;
mod changes;
mod first_record;
mod group;
mod groups;
mod load;
pub(crate) mod login;
mod overview;
mod places;
mod queues;
mod schemas;
mod settings;
pub(crate) mod topic;
mod topics;
mod transactions;

use crate::routes::{Route, route};

pub(crate) const PAGES: &[Route] = &[
    route!(GET "/", Overview, overview::page),
    route!(GET "/topics", Overview, topics::page),
    route!(GET "/topics/{topic}", Overview, topic::page),
    route!(GET "/topics/{topic}/partitions", Overview, topic::partitions::page),
    route!(GET "/topics/{topic}/groups", Overview, topic::groups),
    route!(GET "/topics/{topic}/settings", Overview, topic::settings::page),
    route!(GET "/topics/{topic}/http", Overview, topic::http::page),
    route!(GET "/groups", Overview, groups::page),
    route!(GET "/groups/{group}", Overview, group::page),
    route!(GET "/queues", Overview, queues::list),
    route!(GET "/queues/{queue}", Overview, queues::one),
    route!(GET "/queues/{queue}/jobs", Records, queues::jobs::page),
    route!(GET "/queues/{queue}/dead", Records, queues::letters::page),
    route!(GET "/schemas", Overview, schemas::list),
    route!(GET "/schemas/{subject}", Overview, schemas::subject),
    route!(GET "/schemas/ids/{id}", Overview, schemas::by_id),
    route!(GET "/brokers", Overview, brokers::page),
    route!(GET "/brokers/{node}", Overview, broker::page),
    route!(GET "/changes", Overview, changes::page),
    route!(GET "/transactions", Overview, transactions::page),
    route!(GET "/access", Overview, access::users::page),
    route!(GET "/access/rules", Overview, access::rules::page),
    route!(GET "/access/check", Overview, access::check::page),
    route!(GET "/access/quotas", Overview, access::quotas::page),
    route!(GET "/access/tokens", Overview, access::tokens::page),
    route!(GET "/settings", Overview, settings::page),
];

macro_rules! actions {
    ($($path:literal => $handler:path,)*) => {
        &[$([route!(GET $path, Changes, $handler), route!(POST $path, Changes, $handler)],)*]
    };
}

pub(crate) const ACTIONS: &[[Route; 2]] = actions! {
    "/create-topic" => topic::actions::create,
    "/topics/{topic}/delete" => topic::actions::delete,
    "/topics/{topic}/add-partitions" => topic::actions::add_partitions,
    "/topics/{topic}/set-replicas" => topic::actions::set_replicas,
    "/topics/{topic}/trim" => topic::actions::trim,
    "/topics/{topic}/configure" => topic::settings::configure,
    "/topics/{topic}/move" => topic::partitions::move_replicas,
    "/topics/{topic}/elect" => topic::partitions::elect,
    "/groups/{group}/reset" => group::actions::reset,
    "/groups/{group}/forget" => group::actions::forget,
    "/groups/{group}/delete" => group::actions::delete,
    "/queues/{queue}/pause" => queues::actions::pause,
    "/queues/{queue}/resume" => queues::actions::resume,
    "/queues/{queue}/redrive" => queues::letter_actions::redrive,
    "/queues/{queue}/discard" => queues::letter_actions::discard,
    "/queues/{queue}/delete" => queues::actions::delete,
    "/register-schema" => schemas::register::register,
    "/brokers/{node}/drain" => broker::actions::drain,
    "/brokers/{node}/undrain" => broker::actions::undrain,
    "/brokers/{node}/log-level" => broker::log_level::change,
    "/brokers/{node}/remove" => broker::actions::remove,
    "/changes/balance" => changes::actions::balance,
    "/changes/cancel" => changes::actions::cancel,
    "/changes/elect" => changes::actions::elect,
    "/changes/voters" => changes::actions::voters,
    "/transactions/abort" => transactions::abort,
    "/access/users/create" => access::users::create,
    "/access/users/password" => access::users::password,
    "/access/users/role" => access::users::role,
    "/access/users/delete" => access::users::delete,
    "/access/rules/add" => access::rules::add,
    "/access/rules/delete" => access::rules::delete,
    "/access/quotas/set" => access::quotas::set,
    "/access/tokens/create" => access::tokens::create,
    "/access/tokens/revoke" => access::tokens::revoke,
};
