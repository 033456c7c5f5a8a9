//! Puts a configuration together: defaults, then the file, the environment, `--set`, and flags.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use highwater_protocol::variable::meant;

use crate::broker::{BrokerConfig, KafkaConfig};
use crate::environment::{self, ENVIRONMENT_PREFIX, FILE_VARIABLE};
use crate::error::{ConfigErrors, Fault};
use crate::file::{self, Contents, Raw};
use crate::origin::Origin;
use crate::security::SecurityMode;
use crate::server_properties::KafkaImage;
use crate::setting::{Setting, Value, ValueError};
use crate::table::{SETTINGS, find};
use crate::{address, input, paths, relations, suggest};

/// Where a configuration comes from. Each layer overrides those before it.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// The file, if there is one; it must exist. `-` is standard input.
    pub file: Option<PathBuf>,
    /// The environment; names that do not begin with [`ENVIRONMENT_PREFIX`] are skipped, except Amazon's for the endpoint of S3.
    pub environment: Vec<(OsString, OsString)>,
    /// The arguments of `--set`, `key=value` each. The last one of a key counts.
    pub sets: Vec<String>,
    /// Dedicated flags.
    pub flags: Vec<Flag>,
}

/// A dedicated flag of the command line that stands for a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// The flag as it was written, for messages: `--listen`.
    pub flag: &'static str,
    /// The setting.
    pub key: &'static str,
    /// Its values: several for a flag that may be repeated, such as `--seed`.
    pub values: Vec<String>,
}

impl LoadOptions {
    /// Options with the environment of this process.
    #[must_use]
    pub fn from_process(file: Option<PathBuf>) -> Self {
        Self {
            file,
            environment: std::env::vars_os().collect(),
            ..Self::default()
        }
    }

    /// Adds a dedicated flag, if it was given.
    #[must_use]
    pub fn flag(
        mut self,
        flag: &'static str,
        key: &'static str,
        value: Option<impl Into<String>>,
    ) -> Self {
        if let Some(value) = value {
            let values = vec![value.into()];
            self.flags.push(Flag { flag, key, values });
        }
        self
    }
}

/// A configuration that was put together.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The values.
    pub config: BrokerConfig,
    /// Where each comes from.
    pub origins: Origins,
    /// What is allowed but probably not meant, one sentence each.
    pub warnings: Vec<String>,
}

/// Where each value comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origins(pub(crate) BTreeMap<&'static str, Origin>);

impl Origins {
    /// The origin of a setting's value, by its canonical name.
    #[must_use]
    pub fn of(&self, key: &str) -> &Origin {
        self.0.get(key).unwrap_or(&Origin::Default)
    }

    /// For the end of a message: the lines and variables from which these settings come.
    fn describe(&self, keys: &[&str]) -> String {
        let places = keys.iter().filter_map(|key| match self.of(key) {
            origin @ (Origin::File { .. } | Origin::Environment { .. }) => {
                Some(format!("`{key}` from {origin}"))
            }
            _ => None,
        });
        let places: Vec<_> = places.collect();
        if places.is_empty() {
            return String::new();
        }
        format!(" ({})", places.join(", "))
    }
}

/// Puts a configuration together and checks it.
///
/// # Errors
/// All faults of all layers, and those between values.
pub fn load(options: &LoadOptions) -> Result<Loaded, ConfigErrors> {
    ConfigFile::read(options).load(options)
}

/// As [`load`], with the text of a file as the only layer.
///
/// # Errors
/// As [`load`].
pub fn load_text(name: &Path, text: &str) -> Result<Loaded, ConfigErrors> {
    ConfigFile::of_text(name, text).load(&LoadOptions::default())
}

/// The file of a configuration, already read. It can be loaded several times, even if it came from a pipe.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    path: PathBuf,
    contents: Contents,
    kafka_image: Option<KafkaImage>,
}

impl ConfigFile {
    /// Reads the file of the options, if they have one. [`Self::load`] reports what is wrong with it.
    #[must_use]
    pub fn read(options: &LoadOptions) -> Self {
        let Some(mut path) = options.file.as_deref() else {
            return Self::default();
        };
        let mut variables = options.environment.iter();
        let is_variable =
            variables.any(|(name, value)| name == FILE_VARIABLE && value == path.as_os_str());
        if is_variable && let Some(text) = path.to_str() {
            match meant(text) {
                "" => return Self::default(),
                name => path = Path::new(name),
            }
        }
        let contents = file::read(path).unwrap_or_else(|error| {
            let problem = match is_variable {
                true => format!("{error} ({FILE_VARIABLE} names this file)"),
                false => error.to_string(),
            };
            let path = path.to_owned();
            Contents {
                faults: vec![Fault::Unreadable { path, problem }],
                ..Contents::default()
            }
        });
        let path = path.to_owned();
        Self {
            path,
            contents,
            kafka_image: None,
        }
    }

    pub(crate) fn of_text(name: &Path, text: &str) -> Self {
        Self {
            path: name.to_owned(),
            contents: file::parse(name, text),
            kafka_image: None,
        }
    }

    /// Adds the settings of a container that was written for Kafka's image. They override the file and our own variables,
    /// among which are the defaults of our image. Unless some layer sets `security.mode` or a certificate, they open the broker.
    #[must_use]
    pub fn with_kafka_image(mut self, image: KafkaImage) -> Self {
        self.kafka_image = Some(image);
        self
    }

    /// As [`load`], with this file in place of that of the options.
    ///
    /// # Errors
    /// As [`load`].
    pub fn load(&self, options: &LoadOptions) -> Result<Loaded, ConfigErrors> {
        let mut builder = Builder::default();
        builder.contents(&self.path, &self.contents);
        builder.environment(&options.environment);
        if let Some(image) = &self.kafka_image {
            builder.contents(&image.path, &image.contents);
        }
        builder.sets(&options.sets);
        builder.flags(&options.flags);
        builder.endpoint_of_amazon(&options.environment);
        if let Some(image) = &self.kafka_image {
            builder.open_as_declared(image);
            builder.follow_kafkas_host();
        }
        builder.finish()
    }
}

#[derive(Default)]
struct Builder {
    config: BrokerConfig,
    origins: Origins,
    faults: Vec<Fault>,
    warnings: Vec<String>,
    /// Faults unless some layer sets `cluster.seeds`.
    without_seeds: Vec<Fault>,
}

impl Builder {
    fn contents(&mut self, path: &Path, contents: &Contents) {
        self.faults.extend_from_slice(&contents.faults);
        self.warnings.extend_from_slice(&contents.warnings);
        self.without_seeds.extend(contents.without_seeds.clone());
        let mut seen = HashSet::new();
        for entry in &contents.entries {
            let origin = contents.origin(path, entry.line);
            let Some(setting) = self.find(&entry.key, &origin) else {
                continue;
            };
            if !seen.insert(setting.key) {
                let key = setting.key.to_owned();
                self.faults.push(Fault::Twice { origin, key });
                continue;
            }
            let value = beside(path, setting, entry.value.clone());
            self.put(setting, &entry.key, value, origin);
        }
    }

    /// The variable belongs to the credentials beside it. Where settings describe the server, it may be meant for another program,
    /// and must not move the store.
    fn endpoint_of_amazon(&mut self, environment: &[(OsString, OsString)]) {
        let tier = &mut self.config.tier;
        let is_s3 = tier
            .store
            .as_ref()
            .is_some_and(|url| url.starts_with("s3://"));
        if !is_s3 || tier.endpoint.is_some() {
            return;
        }
        let found = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]
            .into_iter()
            .find_map(|variable| {
                let (_, value) = environment.iter().find(|(name, _)| name == variable)?;
                let url = meant(&value.to_string_lossy()).to_owned();
                (!url.is_empty()).then(|| (variable.to_owned(), url))
            });
        let Some((variable, url)) = found else { return };
        if tier.region.is_some() || tier.credentials != "environment" {
            self.warnings.push(format!(
                "{variable} is ignored because `tier.region` or `tier.credentials` is set, so the store is at Amazon; set `tier.endpoint` to choose the server"
            ));
            return;
        }
        tier.endpoint = Some(url);
        self.origins
            .0
            .insert("tier.endpoint", Origin::Environment { variable });
    }

    /// Listeners in plain text are the operator's decision to run open, unless one of our own settings says otherwise.
    fn open_as_declared(&mut self, image: &KafkaImage) {
        let config = &mut self.config;
        let has_certificate =
            config.tls.node_certificate.is_some() || config.tls.certificate.is_some();
        let is_decided = config.security.mode.is_some() || has_certificate;
        let Some(line) = image.listeners_line.filter(|_| !is_decided) else {
            return;
        };
        let origin = image.contents.origin(&image.path, line);
        self.warnings.push(format!(
            "{origin} declares listeners in plain text, so the broker runs open: it has no TLS and asks for no login"
        ));
        config.security.mode = Some(SecurityMode::Off);
        self.origins.0.insert("security.mode", origin);
    }

    /// Our image's further ports have no login either, so they must not open a network on which Kafka's listeners are closed.
    fn follow_kafkas_host(&mut self) {
        let config = &mut self.config;
        let listeners = config.kafka.listeners.iter().flatten();
        let listeners: Vec<_> = listeners.map(|one| KafkaConfig::split(one).1).collect();
        if config.security_mode() != SecurityMode::Off
            || listeners.iter().any(|one| relations::is_wildcard(one))
        {
            return;
        }
        // Of several networks, the one on which the other brokers expect this one.
        let told = config.advertised_listen.as_deref().map(address::host);
        let of_brokers = config
            .kafka
            .told()
            .position(|one| Some(address::host(one)) == told);
        let remote = || {
            listeners
                .iter()
                .position(|one| !relations::is_loopback(one))
        };
        let chosen = of_brokers
            .filter(|at| !relations::is_loopback(listeners[*at]))
            .or_else(remote);
        let host = chosen.and_then(|at| listeners[at].rsplit_once(':'));
        let host = host.map_or("127.0.0.1", |(host, _)| host).to_owned();
        // A voter of a cluster listens where Kafka's variables put its controller, and other brokers cannot reach loopback.
        let is_of_image = matches!(self.origins.of("listen"), Origin::Environment { variable } if variable.starts_with(ENVIRONMENT_PREFIX));
        let follows = config.seeds.is_empty() || is_of_image && chosen.is_some();
        let own = follows.then_some(&mut config.listen);
        let further = [
            config.admin.listen.as_mut(),
            config.console.listen.as_mut(),
            own,
        ];
        for address in further.into_iter().flatten() {
            if let Some(port) = address.strip_prefix("0.0.0.0:") {
                *address = format!("{host}:{port}");
            }
        }
    }

    fn environment(&mut self, variables: &[(OsString, OsString)]) {
        // In the order of their names: that of the environment is nobody's intention.
        let mut ours: Vec<_> = variables
            .iter()
            .filter_map(|(name, value)| Some((name.to_str()?, value)))
            .filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX))
            .collect();
        ours.sort_unstable();
        for (variable, value) in ours {
            let Some(setting) = environment::setting(variable) else {
                let is_blank = value.to_str().map(meant) == Some("");
                if !is_blank && !environment::is_foreign(variable) {
                    let key = &variable[ENVIRONMENT_PREFIX.len()..];
                    let suggestion = suggest::nearest(key, SETTINGS).and_then(|name| find(&name));
                    self.faults.push(Fault::UnknownVariable {
                        variable: variable.to_owned(),
                        suggestion: suggestion.map(environment::variable),
                    });
                }
                continue;
            };
            let variable = variable.to_owned();
            let Some(text) = value.to_str() else {
                self.faults.push(Fault::NotText { variable });
                continue;
            };
            self.variable(setting, variable, text);
        }
    }

    /// An empty variable is unset, except that it is the empty list for a setting that is a list.
    fn variable(&mut self, setting: &'static Setting, variable: String, text: &str) {
        let text = match paths::exists(setting, text) {
            true => text,
            false => meant(text),
        };
        if text.is_empty() {
            if !setting.kind.is_list() {
                return;
            }
            let (key, before) = (
                setting.key,
                setting.render(&setting.place.get(&self.config)),
            );
            if !before.is_empty() {
                self.warnings.push(format!(
                    "{variable} is empty, so `{key}` is the empty list and not {before}"
                ));
            }
        }
        let origin = Origin::Environment { variable };
        self.put(setting, setting.key, Raw::Text(text.to_owned()), origin);
    }

    fn sets(&mut self, sets: &[String]) {
        for argument in sets {
            let flag = "--set".to_owned();
            let Some((key, value)) = argument.split_once('=') else {
                let argument = argument.clone();
                self.faults.push(Fault::NotAnAssignment { flag, argument });
                continue;
            };
            let (key, origin) = (key.trim(), Origin::Flag { flag });
            if let Some(setting) = self.find(key, &origin) {
                self.put(setting, key, Raw::Text(value.to_owned()), origin);
            }
        }
    }

    fn flags(&mut self, flags: &[Flag]) {
        for Flag { flag, key, values } in flags {
            let origin = Origin::Flag {
                flag: (*flag).to_owned(),
            };
            let Some(setting) = self.find(key, &origin) else {
                continue;
            };
            let raw = match (setting.kind, values.as_slice()) {
                (kind, values) if kind.is_list() => Raw::List(values.to_vec()),
                (_, [.., value]) => Raw::Text(value.clone()),
                (_, []) => continue,
            };
            self.put(setting, key, raw, origin);
        }
    }

    fn find(&mut self, key: &str, origin: &Origin) -> Option<&'static Setting> {
        let found = find(key).filter(|setting| !setting.is_topic_only());
        if found.is_none() {
            let fault = Fault::no_setting(origin.clone(), key, SETTINGS);
            self.faults.push(fault);
        }
        found
    }

    fn put(&mut self, setting: &'static Setting, key: &str, raw: Raw, origin: Origin) {
        match read_value(setting, key, &raw) {
            Ok(value) => {
                setting.place.put(&mut self.config, value);
                self.origins.0.insert(setting.key, origin);
            }
            Err(problem) => self.faults.push(Fault::BadValue {
                origin,
                key: key.to_owned(),
                value: match raw {
                    Raw::Text(text) => text,
                    Raw::List(items) => items.join(","),
                    Raw::Other(what) => what.to_owned(),
                },
                problem,
            }),
        }
    }

    fn finish(mut self) -> Result<Loaded, ConfigErrors> {
        if *self.origins.of("cluster.seeds") == Origin::Default {
            self.faults.append(&mut self.without_seeds);
        }
        let mut relations = Vec::new();
        relations::broker(&self.config, &mut relations);
        // Where a value could not be read, its default stands in; what that contradicts says nothing.
        let unread = self.faults.iter().filter_map(|fault| match fault {
            Fault::BadValue { key, .. } => find(key).map(|setting| setting.key),
            _ => None,
        });
        let unread: Vec<_> = unread.collect();
        relations.retain(|fault| match fault {
            Fault::Relation { keys, .. } => !keys.iter().any(|key| unread.contains(key)),
            _ => true,
        });
        if let Some(problem) = paths::kafka_data(&self.config.data_dir) {
            let keys = &["data.dir"];
            relations.push(Fault::Relation { keys, problem });
        }
        for fault in &mut relations {
            if let Fault::Relation { keys, problem } = fault {
                problem.push_str(&self.origins.describe(keys));
            }
        }
        self.faults.extend(relations);
        ConfigErrors::check(self.faults)?;
        let mut warnings = self.warnings;
        warnings.extend(relations::warnings(&self.config));
        Ok(Loaded {
            config: self.config,
            origins: self.origins,
            warnings,
        })
    }
}

/// The files that a configuration file names are relative to it, so that they can be copied together.
fn beside(path: &Path, setting: &Setting, raw: Raw) -> Raw {
    match raw {
        Raw::Text(text)
            if setting.key.ends_with(".file")
                && paths::mistake(setting, setting.key, &text).is_none()
                && matches!(setting.parse(setting.key, &text), Ok(Value::Text(_))) =>
        {
            Raw::Text(
                input::directory(path)
                    .join(text)
                    .to_string_lossy()
                    .into_owned(),
            )
        }
        raw => raw,
    }
}

fn read_value(setting: &Setting, key: &str, raw: &Raw) -> Result<Value, ValueError> {
    let parse = |text: &str| match paths::mistake(setting, key, text) {
        Some(mistake) => Err(ValueError::Unsupported(mistake)),
        None => setting.parse(key, text),
    };
    let found = match raw {
        Raw::Text(text) => return parse(text),
        // Kafka's `cleanup.policy` is a list; one that has one item means the item.
        Raw::List(items) if setting.kind.is_list() || items.len() == 1 => {
            return parse(&items.join(","));
        }
        Raw::List(_) if setting.key == "data.dir" => {
            return Err(ValueError::Unsupported(paths::SEVERAL_DIRECTORIES));
        }
        Raw::List(_) => "a list",
        Raw::Other(what) => *what,
    };
    let expected = "one value";
    Err(ValueError::WrongKind { found, expected })
}
