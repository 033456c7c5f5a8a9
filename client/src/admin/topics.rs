//! Topics and their settings.

use futures_util::future::BoxFuture;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages as m;
use tokio::time::{Instant, sleep};

use super::lost_responses::Repetition;
use super::{Admin, ConfigDescription, CreatedTopic, NewTopic, TopicDescription, check, only};
use crate::admin::lost_responses;
use crate::error::AdminError;

impl Admin {
    /// Creates a topic.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the topic may be created nevertheless.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, AdminError> {
        self.creating_topic(topic).await
    }

    fn creating_topic(&self, topic: NewTopic) -> BoxFuture<'_, Result<CreatedTopic, AdminError>> {
        Box::pin(async move {
            let name = topic.topic.name.as_str();
            let exists = ErrorCode::TopicAlreadyExists;
            let was_absent = !topic.validate_only
                && lost_responses::glance_at_topic(self, name)
                    .await
                    .is_some_and(|before| before.error == ErrorCode::UnknownTopicOrPartition);
            let repetition = if !was_absent && (topic.validate_only || topic.if_not_exists) {
                Repetition::Accepted
            } else {
                Repetition::if_known(was_absent, exists)
            };
            let request = &m::CreateTopicsRequest {
                topics: vec![topic.topic.clone()],
                validate_only: topic.validate_only,
            };
            let attempt = move |_| async move {
                let response = self.ask(request, |a| a.topics.first().map(|t| t.error));
                let result = only(response.await?.topics, name)?;
                check(name, result.error, result.message)?;
                Ok::<_, AdminError>(CreatedTopic {
                    name: name.to_owned(),
                    topic_id: result.topic_id,
                    partitions: result.partitions,
                    replicas: result.replicas,
                    created: true,
                })
            };
            let is_new = match lost_responses::until_certain(self, repetition, attempt).await {
                Ok(Some(created)) => return Ok(created),
                Ok(None) => true,
                Err(error) if topic.if_not_exists && error.broker_code() == Some(exists) => false,
                Err(error) => return Err(error),
            };
            let there = self.describe_existing_topic(name).await?;
            let partitions = u32::try_from(there.partitions.len()).unwrap_or(u32::MAX);
            let replicas = there.replication_factor();
            let created = is_new
                && topic.topic.partitions.is_none_or(|own| own == partitions)
                && topic.topic.replicas.is_none_or(|own| own == replicas);
            if !created && !topic.if_not_exists {
                let message = format!("another client has created topic {name} meanwhile");
                return Err(AdminError::refused(name, exists, Some(message)));
            }
            Ok(CreatedTopic {
                name: name.to_owned(),
                topic_id: Some(there.topic_id),
                partitions,
                replicas,
                created,
            })
        })
    }

    /// Describes a topic that the controller has. The broker that is asked may learn of it later.
    async fn describe_existing_topic(&self, name: &str) -> Result<TopicDescription, AdminError> {
        let deadline = Instant::now() + self.core().request_timeout;
        let mut failures = 0;
        loop {
            let described = self.describe_topic(name).await;
            let code = described.as_ref().err().and_then(AdminError::broker_code);
            failures += 1;
            let pause = self.core().backoff.wait(failures);
            if code != Some(ErrorCode::UnknownTopicOrPartition)
                || Instant::now() + pause >= deadline
            {
                return described;
            }
            sleep(pause).await;
        }
    }

    /// Deletes a topic with all of its records.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the topic may be deleted nevertheless.
    pub async fn delete_topic(&self, name: &str) -> Result<(), AdminError> {
        let before = lost_responses::glance_at_topic(self, name).await;
        let id = before.and_then(|topic| topic.topic_id);
        let attempt = move |is_repeated: bool| async move {
            let request = m::DeleteTopicsRequest {
                topics: vec![name.to_owned()],
                // The id spares a topic that has got the name since the first attempt.
                ids: if is_repeated { vec![id] } else { Vec::new() },
            };
            let response = self.ask(&request, |a| a.topics.first().map(|t| t.error));
            let result = only(response.await?.topics, name)?;
            check(name, result.error, result.message)
        };
        let repetition = Repetition::if_known(id.is_some(), ErrorCode::UnknownTopicOrPartition);
        lost_responses::until_certain(self, repetition, attempt)
            .await
            .map(drop)
    }

    /// Checks that a topic exists and is not protected, without deleting it. It checks no permission to delete, and sees the
    /// protection only if the caller may describe the topic's settings.
    ///
    /// # Errors
    /// [`AdminError`], with [`ErrorCode::TopicProtected`] for a protected topic.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn validate_deletion(&self, name: &str) -> Result<(), AdminError> {
        self.describe_topic(name).await?;
        if self
            .visible_setting(name, m::PROTECTED)
            .await?
            .is_none_or(|value| value == "off")
        {
            return Ok(());
        }
        let message = format!(
            "topic {name} is protected; to delete it, first run `highwater topic config {name} set protected=off`"
        );
        check(name, ErrorCode::TopicProtected, Some(message))
    }

    /// Checks that a topic does not have `protected=records`, and is not being restored. It has the limits of
    /// [`Self::validate_deletion`].
    ///
    /// # Errors
    /// [`AdminError`], with [`ErrorCode::TopicProtected`] if the records are protected.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn validate_record_deletion(&self, name: &str) -> Result<(), AdminError> {
        // Brokers let a restore set the log start of its locked topic, and cannot tell it from another client.
        if self.visible_setting(name, m::RESTORE_ID).await?.is_some() {
            let message = format!(
                "topic {name} is being restored, which could not finish without its records; finish the restore first"
            );
            return check(name, ErrorCode::PreconditionFailed, Some(message));
        }
        let protection = self.visible_setting(name, m::PROTECTED).await?;
        if protection.as_deref() != Some(m::PROTECTED_RECORDS) {
            return Ok(());
        }
        let message = format!(
            "topic {name} has protected=records, which forbids deleting records; to allow it, first run \
             `highwater topic config {name} set protected=on` by itself"
        );
        check(name, ErrorCode::TopicProtected, Some(message))
    }

    /// The value of a topic's setting, if the broker has the setting and the caller may see it.
    async fn visible_setting(&self, name: &str, key: &str) -> Result<Option<String>, AdminError> {
        let settings = match self.describe_configs(name, None).await {
            Err(error) if error.broker_code() == Some(ErrorCode::NotAuthorized) => return Ok(None),
            described => described?,
        };
        let found = settings.into_iter().find(|one| one.key == key);
        Ok(found.map(|one| one.value))
    }

    /// Gives a topic more partitions, `total` in all.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the partitions may be added nevertheless.
    pub async fn add_partitions(&self, name: &str, total: u32) -> Result<(), AdminError> {
        self.grow(name, total, false).await
    }

    /// Checks a request of [`Self::add_partitions`] without adding partitions.
    ///
    /// # Errors
    /// [`AdminError`] that the change would meet.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn validate_partitions(&self, name: &str, total: u32) -> Result<(), AdminError> {
        self.grow(name, total, true).await
    }

    async fn grow(&self, name: &str, total: u32, validate_only: bool) -> Result<(), AdminError> {
        let topics = vec![m::MorePartitions {
            name: name.to_owned(),
            total,
            assigned: Vec::new(),
        }];
        let request = &m::CreatePartitionsRequest {
            topics,
            validate_only,
        };
        self.change_topic(name, request, |a| a.topics.first()).await
    }

    /// Changes the replication factor of a topic. The controller adds or removes the replicas afterwards:
    /// [`Self::describe_topic`] and [`Self::balance_status`] show how far it is. Another call replaces the change.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the number may change nevertheless.
    pub async fn set_replicas(
        &self,
        name: &str,
        replicas: u16,
    ) -> Result<m::SetReplicasResponse, AdminError> {
        self.replicate(name, replicas, false).await
    }

    /// Checks a request of [`Self::set_replicas`] without changing anything.
    ///
    /// # Errors
    /// [`AdminError`] that the change would meet.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn validate_replicas(
        &self,
        name: &str,
        replicas: u16,
    ) -> Result<m::SetReplicasResponse, AdminError> {
        self.replicate(name, replicas, true).await
    }

    async fn replicate(
        &self,
        name: &str,
        replicas: u16,
        validate_only: bool,
    ) -> Result<m::SetReplicasResponse, AdminError> {
        let request = m::SetReplicasRequest {
            topic: name.to_owned(),
            replicas,
            validate_only,
        };
        let set = self.core().ask_any(&request).await?;
        check(name, set.error, set.message.clone())?;
        Ok(set)
    }

    /// All topics, sorted by name, without the [internal ones](Self::list_all_topics).
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn list_topics(&self) -> Result<Vec<TopicDescription>, AdminError> {
        let response = self.core().look_up_topics(None).await?;
        let topics = response.topics.into_iter();
        Ok(topics.filter_map(TopicDescription::new).collect())
    }

    /// All topics, sorted by name, with the internal ones, in which the cluster keeps the state of consumer groups,
    /// transactions and schemas.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn list_all_topics(&self) -> Result<Vec<TopicDescription>, AdminError> {
        let internal = InternalTopic::ALL.iter().map(|one| one.name().to_owned());
        let response = self.core().look_up_topics(Some(internal.collect())).await?;
        let mut topics = self.list_topics().await?;
        // Those that no client has needed yet do not exist.
        topics.extend(
            response
                .topics
                .into_iter()
                .filter_map(TopicDescription::new),
        );
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// A topic and its partitions.
    ///
    /// # Errors
    /// [`AdminError`] when there is no such topic or no broker answers.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, AdminError> {
        let response = self.core().look_up(name).await?;
        let topic = only(response.topics, name)?;
        let message = (topic.error == ErrorCode::UnknownTopicOrPartition)
            .then(|| format!("topic {name} does not exist"));
        check(name, topic.error, message)?;
        TopicDescription::new(topic).ok_or_else(|| AdminError::incomplete(name))
    }

    /// The settings of a topic, sorted by name: all, or only those asked for.
    ///
    /// # Errors
    /// [`AdminError`] when there is no such topic or setting, or no broker answers.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_configs(
        &self,
        name: &str,
        keys: Option<&[&str]>,
    ) -> Result<Vec<ConfigDescription>, AdminError> {
        let request = m::DescribeConfigsRequest {
            topics: vec![name.to_owned()],
            keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
        };
        let topic = only(self.core().ask_any(&request).await?.topics, name)?;
        check(name, topic.error, topic.message)?;
        Ok(topic.configs)
    }

    /// Changes settings of a topic, all of them or none; `None` goes back to the broker's default.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the settings may change nevertheless.
    pub async fn alter_configs<I, K, V>(&self, name: &str, changes: I) -> Result<(), AdminError>
    where
        I: IntoIterator<Item = (K, Option<V>)>,
        K: Into<String>,
        V: Into<String>,
    {
        self.alter(name, changes, false).await
    }

    /// Checks changes as [`Self::alter_configs`] would, without making them.
    ///
    /// # Errors
    /// [`AdminError`] that the change would meet.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn validate_configs<I, K, V>(&self, name: &str, changes: I) -> Result<(), AdminError>
    where
        I: IntoIterator<Item = (K, Option<V>)>,
        K: Into<String>,
        V: Into<String>,
    {
        self.alter(name, changes, true).await
    }

    async fn alter<K: Into<String>, V: Into<String>>(
        &self,
        name: &str,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let changes = changes.into_iter().map(|(key, value)| m::ConfigChange {
            key: key.into(),
            value: value.map(Into::into),
        });
        let topics = vec![m::TopicConfigChanges {
            name: name.to_owned(),
            changes: changes.collect(),
        }];
        let request = &m::AlterConfigsRequest {
            topics,
            validate_only,
        };
        self.change_topic(name, request, |a| a.topics.first()).await
    }

    /// Sends a request that changes one topic, and that does no harm if it is repeated.
    async fn change_topic<R: Request>(
        &self,
        name: &str,
        request: &R,
        result_of: fn(&R::Response) -> Option<&m::TopicResult>,
    ) -> Result<(), AdminError> {
        let attempt = move |_| async move {
            let response = self
                .ask(request, move |a| result_of(a).map(|t| t.error))
                .await?;
            let result = result_of(&response).ok_or_else(|| AdminError::incomplete(name))?;
            check(name, result.error, result.message.clone())
        };
        lost_responses::until_certain(self, Repetition::Accepted, attempt).await?;
        Ok(())
    }
}
