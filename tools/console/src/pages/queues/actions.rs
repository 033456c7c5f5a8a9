//! Pausing, resuming and deleting a queue.

use highwater_protocol::messages::{AlterQueueRequest, QueueAction};
use maud::html;

use crate::action::{Action, Plan};
use crate::visit::{PageResult, Visit};
use crate::{address, look};

pub(crate) async fn pause(visit: Visit) -> PageResult {
    let effect = "Workers get no more records, and can finish those that they have. A retention that a topic has set goes on.";
    set_paused(&visit, true, effect).await
}

pub(crate) async fn resume(visit: Visit) -> PageResult {
    set_paused(&visit, false, "Workers get records again.").await
}

async fn set_paused(visit: &Visit, is_paused: bool, effect: &str) -> PageResult {
    let (name, admin) = (visit.part("queue"), visit.admin());
    admin.describe_queue(name).await?;
    let button = if is_paused { "Pause" } else { "Resume" };
    let (verb, back) = (button.to_lowercase(), address::queue(name));
    let command = visit.command_with_name(&["queue", &verb, name]);
    let plan = Plan::new(html! { p { (effect) } }, command, async {
        let mut request = AlterQueueRequest::new(name, QueueAction::Change);
        request.is_paused = Some(is_paused);
        admin.alter_queue(request).await?;
        Ok(visit.done(&back, format!("Queue {name} is {verb}d.")))
    });
    let action = Action::new(format!("{button} {name}?"), button, &back);
    action.run(visit, Ok(plan)).await
}

pub(crate) async fn delete(visit: Visit) -> PageResult {
    let (name, admin) = (visit.part("queue"), visit.admin());
    let queue = admin.describe_queue(name).await?;
    let effect = html! {
        p {
            "The queue has " (look::count(queue.members.len(), "worker")) ", and " @if !queue.counts.is_measured { "at least " }
            b { (look::count(queue.counts.backlog(), "record")) } " that it will never finish. Its topics and dead letters stay."
        }
    };
    let command = visit.command_with_name(&["queue", "delete", name]);
    let plan = Plan::new(effect, command, async {
        admin.delete_queue(name).await?;
        Ok(visit.done("/queues", format!("Queue {name} is deleted.")))
    });
    let title = format!("Delete {name}?");
    let action = Action::new(title, "Delete queue", address::queue(name));
    action.typed(name).run(&visit, Ok(plan)).await
}
