//! The records of a topic.

use crate::look::{Page, Section};
use crate::pages::topic::{self, Tab};
use crate::routes::{Route, route};
use crate::visit::{Answer, Visit};

pub(crate) const ROUTES: &[Route] = &[route!(GET "/topics/{topic}/browse", Records, page)];

#[derive(Debug, Default)]
pub(crate) struct Shared;

async fn page(visit: Visit) -> Answer {
    let name = visit.part("topic");
    let _ = (
        visit.records(),
        &visit.headers,
        visit.stream_slot()?.ended(),
    );
    Ok(Page::new(Section::Topics, name).render(&visit, topic::head(&visit, name, Tab::Records)))
}
