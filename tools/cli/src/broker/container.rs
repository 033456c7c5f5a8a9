//! `highwater broker --container`: whether a container was written for our image or for `apache/kafka`.

use std::path::Path;

use highwater_config::{ConfigFile, KafkaImage, LoadOptions};

use super::checked;
use crate::exit::Failure;
use crate::security::has_run_closed;

/// Testcontainers and start scripts wait for these words of Kafka's log.
pub(super) const KAFKAS_READY_LINE: &str = "For programs that wait for Kafka's log: Transitioning from RECOVERY to RUNNING. Kafka Server started\n";

/// How the broker of a container starts.
pub(super) enum Start {
    /// With this configuration, which includes Kafka's variables.
    AsKafka(Box<ConfigFile>),
    /// As with `--secure`. The warning names Kafka's variables, if there are any.
    Closed { warning: Option<String> },
}

/// A broker that has run closed stays closed. Its container may share a file of variables with a real Kafka.
pub(super) fn choose(file: &ConfigFile, options: &LoadOptions) -> Result<Start, Failure> {
    let closed = |reason: &str| {
        let names = KafkaImage::variable_names(&options.environment).join(", ");
        let warning =
            format!("the broker starts secured and does not use {names}, because {reason}");
        Start::Closed {
            warning: (!names.is_empty()).then_some(warning),
        }
    };
    let Some(image) = KafkaImage::read(&options.environment, Path::new(KafkaImage::MOUNTED_FILE))
    else {
        return Ok(closed("KAFKA_LISTENERS is not set"));
    };
    // Only the data directory matters here, and a closed mode would demand the certificates that `--secure` adds.
    let mut own = options.clone();
    own.sets.push("security.mode=off".to_owned());
    if has_run_closed(&checked(file, &own)?.config) {
        return Ok(closed(
            "it has run secured before; an open broker needs a new volume",
        ));
    }
    let extended = file.clone().with_kafka_image(image);
    let config = checked(&extended, options)?.config;
    if has_run_closed(&config) {
        let message = format!(
            "Kafka's variables would open the secured broker of {}",
            config.data_dir.display()
        );
        return Err(Failure::usage(message).hint("name another directory in KAFKA_LOG_DIRS"));
    }
    Ok(Start::AsKafka(Box::new(extended)))
}
