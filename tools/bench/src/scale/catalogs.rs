//! The steps of ACLs, subjects and queues.

use std::time::Duration;

use anyhow::{Result, ensure};
use highwater_client::{Acl, AclFilter, AclOperation, Job, NewQueue, ResourceKind, Settling};
use highwater_registry::Registry;
use highwater_schemas::rest::Api;
use serde_json::{Value, json};

use super::records;
use super::site::Site;

/// The rules of one user, which one request creates or deletes.
const ACLS_OF_USER: u32 = 1000;
/// No schema of a subject is longer.
pub(super) const SCHEMA_BYTES_MAX: usize = 128;
const QUEUE: &str = "scale";
const PREFETCH: usize = 1000;
/// Longer than a run.
const PUT_OFF: Duration = Duration::from_secs(24 * 3600);

fn user_of(rule: u32) -> String {
    format!("User:scale-{}", rule / ACLS_OF_USER)
}

fn acl(number: u32) -> Acl {
    let (user, topic) = (user_of(number), format!("topic-{number}"));
    Acl::allow(&user, AclOperation::Read, ResourceKind::Topic, &topic)
}

pub(super) fn create_acls(site: &mut Site) -> Result<()> {
    let acls: Vec<Acl> = (0..site.size).map(acl).collect();
    site.run(async {
        for of_user in acls.chunks(ACLS_OF_USER as usize) {
            site.admin.create_acls(of_user.to_vec()).await?;
        }
        Ok(())
    })
}

pub(super) fn list_acls(site: &mut Site) -> Result<()> {
    until_acls(site, site.size)
}

fn until_acls(site: &Site, count: u32) -> Result<()> {
    site.until(&format!("{count} ACLs are listed"), async || {
        Ok(site.admin.describe_acls(AclFilter::ALL).await?.len() == count as usize)
    })
}

pub(super) fn replace_acl(site: &mut Site) -> Result<()> {
    site.run(async {
        site.admin.delete_acls([AclFilter::from(acl(0))]).await?;
        site.admin.create_acls([acl(0)]).await?;
        Ok(())
    })
}

pub(super) fn delete_acls(site: &mut Site) -> Result<()> {
    site.run(async {
        for first in (0..site.size).step_by(ACLS_OF_USER as usize) {
            let mut filter = AclFilter::ALL;
            filter.principal = Some(user_of(first));
            site.admin.delete_acls([filter]).await?;
        }
        Ok(())
    })?;
    until_acls(site, 0)
}

/// Sends a request for each subject. `rest` follows the subject in its path.
fn call_each_subject(site: &Site, method: &str, rest: &str, body: fn(u32) -> Value) -> Result<()> {
    let registry = Registry::of(&site.client);
    site.each(site.size, async |number| {
        let target = format!("/subjects/scale-{number}{rest}");
        let _: Value = registry.call(method, &target, body(number)).await?;
        Ok(())
    })?;
    Ok(())
}

pub(super) fn register_subjects(site: &mut Site) -> Result<()> {
    call_each_subject(site, "POST", "/versions", |number| {
        let fields = r#"[{"name":"id","type":"long"}]"#;
        let schema = format!(r#"{{"type":"record","name":"Row{number}","fields":{fields}}}"#);
        json!({"schemaType": "AVRO", "schema": schema})
    })
}

pub(super) fn list_subjects(site: &mut Site) -> Result<()> {
    let registry = Registry::of(&site.client);
    site.until("all subjects are listed", async || {
        let subjects: Vec<String> = registry.call("GET", "/subjects", Value::Null).await?;
        Ok(subjects.len() == site.size as usize)
    })
}

pub(super) fn look_up_subjects(site: &mut Site) -> Result<()> {
    call_each_subject(site, "GET", "/versions/latest", |_| Value::Null)
}

pub(super) fn delete_subjects(site: &mut Site) -> Result<()> {
    call_each_subject(site, "DELETE", "", |_| Value::Null)
}

pub(super) fn create_queue(site: &mut Site) -> Result<()> {
    let queue = NewQueue::new(QUEUE).topics(site.shape.topic_names());
    site.run(async {
        site.admin.create_queue(queue).await?;
        Ok(())
    })
}

pub(super) fn work_on_queue(site: &mut Site) -> Result<()> {
    settle_new_jobs(site, Job::accept)
}

/// A job that waits for its retry stays unfinished.
pub(super) fn put_off_jobs(site: &mut Site) -> Result<()> {
    settle_new_jobs(site, |job| job.retry_after(PUT_OFF))
}

/// Writes to every partition, and gives each new job this verdict.
fn settle_new_jobs(site: &mut Site, verdict: fn(Job) -> Settling) -> Result<()> {
    let before = site.records;
    records::write(site)?;
    let mut left = site.records - before;
    site.run(async {
        let mut jobs = site.client.queue(QUEUE).prefetch(PREFETCH).build().await?;
        while left > 0 {
            let taken = jobs.next_many(PREFETCH).await?;
            ensure!(!taken.is_empty(), "the worker was closed");
            left = left.saturating_sub(taken.len() as u64);
            let verdicts: Vec<Settling> = taken.into_iter().map(verdict).collect();
            for settling in verdicts {
                settling.await?;
            }
        }
        jobs.close().await;
        Ok(())
    })
}

pub(super) fn list_queues(site: &mut Site) -> Result<()> {
    site.until("the queue is listed", async || {
        Ok(site.admin.list_queues().await?.queues.len() == 1)
    })?;
    site.until("the queue is described", async || {
        site.admin.describe_queue(QUEUE).await?;
        Ok(true)
    })
}

pub(super) fn delete_queue(site: &mut Site) -> Result<()> {
    site.run(async { Ok(site.admin.delete_queue(QUEUE).await?) })
}
