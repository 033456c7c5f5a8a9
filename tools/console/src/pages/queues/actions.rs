//! Pausing, resuming, redriving and deleting a queue.

use highwater_client::Redrive;
use highwater_protocol::messages::{AlterQueueRequest, QueueAction};
use maud::html;

use crate::action::{self, Action, Plan};
use crate::visit::{Answer, Problem, Visit};
use crate::{address, look};

pub(crate) async fn pause(visit: Visit) -> Answer {
    let effect =
        "Workers get no more records, and can finish those that they have. Retention goes on.";
    set_paused(&visit, true, effect).await
}

pub(crate) async fn resume(visit: Visit) -> Answer {
    set_paused(&visit, false, "Workers get records again.").await
}

async fn set_paused(visit: &Visit, is_paused: bool, effect: &str) -> Answer {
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

pub(crate) async fn redrive(visit: Visit) -> Answer {
    let (name, admin) = (visit.part("queue"), visit.admin());
    let (queue, back) = (admin.describe_queue(name).await?, address::queue(name));
    let topic = super::dead_letters(&queue);
    let topic = topic.ok_or_else(|| Problem::conflict("The queue keeps no dead letters."))?;
    let [republish, skip] = ["republish", "skip"].map(|field| visit.fields.has(field));
    let mut words = vec!["queue", "redrive", name];
    words.extend(republish.then_some("--republish"));
    words.extend(skip.then_some("--skip-gone"));
    let effect = html! { p { "The records whose dead letters came to " b { (topic) } " since the last redrive get new attempts in this queue." } };
    let plan = Plan::new(effect, visit.command_with_name(&words), async {
        let how = Redrive::default().republish(republish).skip_gone(skip);
        let done = admin.redrive_queue(name, how).await?;
        let records = look::count(done.redriven, "record");
        let note = format!(
            "{records} redriven, {} published again, {} skipped.",
            done.republished, done.skipped
        );
        match done.stopped.first() {
            Some(why) => Err(Problem::conflict(format!("The redrive stopped: {why}.")).hint(note)),
            None => Ok(visit.done(&back, note)),
        }
    });
    let inputs = html! {
        (action::checkbox(&visit, "republish", "If an original is gone, publish its copy: every reader of the topic gets it"))
        (action::checkbox(&visit, "skip", "Skip dead letters that cannot be redriven because their original is gone"))
    };
    let action = Action::new(format!("Redrive {name}"), "Redrive", &back);
    action.inputs(inputs).run(&visit, Ok(plan)).await
}

pub(crate) async fn delete(visit: Visit) -> Answer {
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
