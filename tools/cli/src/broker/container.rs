//! `highwater broker --container`: whether a container was written for our image or for one of Kafka's.

use std::path::Path;

use highwater_config::{ConfigFile, Flag, KafkaImage, LoadOptions, Loaded, Origin};

use super::checked;
use super::volumes::{self, CandidateDir};
use crate::exit::Failure;
use crate::security::has_run_closed;

/// Testcontainers and start scripts wait for these words of Kafka's log.
pub(super) const KAFKAS_READY_LINE: &str = "For programs that wait for Kafka's log: Transitioning from RECOVERY to RUNNING. Kafka Server started\n";

/// Where Bitnami's image looks for a mounted configuration file.
const BITNAMI_FILES: [&str; 2] = [
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];

/// What the Dockerfile sets `HIGHWATER_DATA_DIR` to.
const DEFAULT_DIR: &str = "/var/lib/highwater";

/// How the broker of a container starts.
pub(super) enum Start {
    /// With this configuration, which includes Kafka's variables.
    AsKafka(Box<ConfigFile>),
    /// As with `--secure`.
    Closed,
}

/// A broker that has run closed stays closed. Its container may share a file of variables with a real Kafka.
///
/// If the data belongs into a mounted volume, `options` gets that directory.
pub(super) fn choose(
    file: &ConfigFile,
    options: &mut LoadOptions,
    warnings: &mut Vec<String>,
) -> Result<Start, Failure> {
    // Only the data directory matters here, and a closed mode would demand the certificates that `--secure` adds.
    let mut own = options.clone();
    own.sets.push("security.mode=off".to_owned());
    let own = checked(file, &own)?.config;
    let default = CandidateDir::at(&own.data_dir);

    let mut files = std::iter::once(KafkaImage::MOUNTED_FILE).chain(BITNAMI_FILES);
    let mounted = files.find(|name| Path::new(name).exists());
    let mounted = Path::new(mounted.unwrap_or(KafkaImage::MOUNTED_FILE));
    let reason = match KafkaImage::read(&options.environment, mounted) {
        None => "KAFKA_LISTENERS is not set",
        Some(_) if has_run_closed(&own) => {
            "it has run secured before; an open broker needs a new volume"
        }
        Some(image) => {
            let extended = file.clone().with_kafka_image(image);
            warnings.extend(place_data(&extended, options, &default)?);
            return Ok(Start::AsKafka(Box::new(extended)));
        }
    };
    let names = KafkaImage::variable_names(&options.environment).join(", ");
    if !names.is_empty() {
        warnings.push(format!(
            "the broker starts secured and does not use {names}, because {reason}"
        ));
    }
    let mounted = volumes::mounted();
    volumes::check_secured(&default, &mounted)?;
    volumes::check_kept(&default, &mounted, &volumes::mount_table())?;
    warnings.extend(volumes::warnings(&default, &default, &mounted));
    Ok(Start::Closed)
}

/// Settles the data directory of an open broker, and returns the warnings. `default` is its directory without Kafka's settings.
fn place_data(
    file: &ConfigFile,
    options: &mut LoadOptions,
    default: &CandidateDir,
) -> Result<Vec<String>, Failure> {
    let Loaded {
        mut config,
        origins,
        ..
    } = checked(file, options)?;
    let configured = CandidateDir::at(&config.data_dir);
    let origin = origins.of("data.dir");
    let mounted = volumes::distinct(default, volumes::mounted());
    // Release 0.3.0 ignored Bitnami's settings as it did the volumes, so its data may be in `default` despite them.
    let is_bitnamis = match origin {
        Origin::Environment { variable } => variable.starts_with("KAFKA_CFG_"),
        Origin::File { path, .. } => BITNAMI_FILES.iter().any(|name| path == Path::new(name)),
        _ => false,
    };
    let is_default = config.data_dir == Path::new(DEFAULT_DIR)
        && matches!(origin, Origin::Environment { variable } if variable == "HIGHWATER_DATA_DIR");
    let used = if is_default {
        volumes::choose(default, &mounted)?
    } else if is_bitnamis && !configured.is_same(default) {
        volumes::choose(default, std::slice::from_ref(&configured))?
    } else {
        &configured
    };
    let is_kafkas =
        matches!(origin, Origin::Environment { variable } if variable.starts_with("KAFKA_"));
    let used = if is_kafkas {
        volumes::lasting(used, &mounted, &volumes::mount_table())?
    } else {
        used
    };
    // A directory that a setting names is the user's choice.
    if is_default || used.dir != configured.dir {
        volumes::check_kept(used, &mounted, &volumes::mount_table())?;
    }
    if used.dir != configured.dir {
        config.data_dir.clone_from(&used.dir);
        options.flags.push(Flag {
            flag: "--container",
            key: "data.dir",
            values: vec![used.dir.display().to_string()],
        });
    }
    if has_run_closed(&config) {
        let message = format!(
            "Kafka's variables would open the secured broker of {}",
            config.data_dir.display()
        );
        return Err(Failure::usage(message).hint("name another directory in KAFKA_LOG_DIRS"));
    }
    used.check_writable()?;
    let mut warnings = volumes::warnings(used, default, &mounted);
    if !is_default && used.dir != configured.dir {
        let dir = used.dir.display();
        warnings.push(format!(
            "{origin}: `log.dirs` is not used, because the broker's data is in {dir}"
        ));
    }
    Ok(warnings)
}
