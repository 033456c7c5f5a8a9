//! The Dockerfile, docker-compose.yml and the Helm chart agree with the binary and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;

use highwater_config::{BROKER_PORT, LoadOptions, SETTINGS, SecurityMode, load};
use highwater_tests::command_line::run;
use highwater_tests::{is_in_docker_context, read, workspace_root};

/// The gate does not compile the image. The compiler's list of the files that it has read includes those of `include_str!`.
#[test]
fn the_image_gets_every_file_that_the_binary_is_compiled_from() {
    let this = std::env::current_exe().unwrap();
    let mut files = BTreeSet::new();
    let inside = |dir: PathBuf| {
        dir.read_dir()
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path())
    };
    // Each unit of a build has a directory build/PACKAGE/HASH/out.
    let units = inside(this.ancestors().nth(4).unwrap().to_owned()).flat_map(inside);
    for output in units.flat_map(|unit| inside(unit.join("out"))) {
        let name = output.file_name().unwrap().to_str().unwrap();
        // The list of libNAME.rlib is NAME.d. Unit tests, which also read the documents, have no rlib.
        let library = name.strip_prefix("libhighwater_");
        let Some(library) = library.and_then(|name| name.strip_suffix(".rlib")) else {
            continue;
        };
        let list = read(output.with_file_name(format!("highwater_{library}.d")));
        let listed = list.lines().filter_map(|line| line.strip_suffix(':'));
        // A space in a path is escaped.
        files.extend(listed.map(|file| workspace_root().join(file.replace("\\ ", " "))));
    }
    // The lists of earlier builds are still there.
    files.retain(|file| file.exists());
    assert!(files.len() > 100, "{files:?}");
    for file in files {
        let is_there = is_in_docker_context(&file);
        assert!(is_there, "the Dockerfile does not get {}", file.display());
    }
}

/// The `HIGHWATER_…` variables of each service, including those of the image and of the YAML anchor.
fn environments(env_file: &str) -> BTreeMap<String, Vec<(String, String)>> {
    let of_image: Vec<(String, String)> = read("Dockerfile")
        .lines()
        .filter_map(|line| {
            let line = line.trim().trim_start_matches("ENV ");
            let (name, value) = line.trim_end_matches(" \\").split_once('=')?;
            name.starts_with("HIGHWATER_")
                .then(|| (name.to_owned(), value.to_owned()))
        })
        .collect();
    assert!(of_image.len() >= 3, "the image sets {of_image:?}");

    let mut shared = Vec::new();
    let mut services: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    let mut service: Option<String> = None;
    for line in read("docker-compose.yml").lines() {
        let indent = line.len() - line.trim_start().len();
        let Some((name, value)) = line.trim().split_once(':') else {
            continue;
        };
        match indent {
            0 => service = None,
            2 if value.is_empty() || value.starts_with(" &") => service = Some(name.to_owned()),
            _ if name.starts_with("HIGHWATER_") => {
                let value = value.trim().trim_matches('"');
                let value = value.replace("${KAFKA_HOST:-127.0.0.1}", "127.0.0.1");
                let value = value.replace("${SECURITY:-on}", "on");
                let optional = value
                    .strip_prefix("${")
                    .and_then(|it| it.strip_suffix(":-}"));
                let value = optional.map_or(value.as_str(), |wanted| {
                    let mut given = env_file.lines().filter_map(|line| line.split_once('='));
                    given
                        .find(|(name, _)| *name == wanted)
                        .unwrap_or_default()
                        .1
                });
                let variable = (name.to_owned(), value.to_owned());
                match &service {
                    Some(service) => services.entry(service.clone()).or_default().push(variable),
                    None => shared.push(variable),
                }
            }
            _ => {}
        }
    }
    for (name, environment) in &mut services {
        let mut all = of_image.clone();
        if name.starts_with("broker") {
            all.extend(shared.clone());
        }
        all.append(environment);
        *environment = all;
    }
    services
}

#[test]
fn the_environment_variables_of_the_compose_services_are_valid_broker_settings() {
    check_services("");
    check_services(&read("packaging/tiered.env"));
}

fn check_services(env_file: &str) {
    let services = environments(env_file);
    let names: Vec<&str> = services.keys().map(String::as_str).collect();
    assert_eq!(names, ["broker1", "broker2", "broker3", "client"]);
    for (number, name) in ["broker1", "broker2", "broker3"].iter().enumerate() {
        // Later values override earlier ones, as in the files.
        let environment: BTreeMap<_, _> = services[*name].iter().cloned().collect();
        let options = LoadOptions {
            environment: environment
                .into_iter()
                .map(|(name, value)| (OsString::from(name), OsString::from(value)))
                .collect(),
            // The service's configuration file, which its first start writes, names these.
            sets: ["certificate", "key", "trust"]
                .map(|file| format!("broker.tls.{file}.file={file}.pem"))
                .into(),
            ..LoadOptions::default()
        };
        let config = load(&options)
            .unwrap_or_else(|errors| panic!("{name}: {errors}"))
            .config;
        assert_eq!(config.security_mode(), SecurityMode::On);
        assert_eq!(config.node_id.unwrap().get() as usize, number + 1);
        let advertised = config.advertised_listen.unwrap();
        assert_eq!(config.seeds[number], format!("{name}:{BROKER_PORT}"));
        let (host, port) = advertised.split_once(':').unwrap();
        assert_eq!(host, *name);
        assert_eq!(config.listen, format!("0.0.0.0:{port}"));
        assert!(config.rack.is_some());
        assert_eq!(config.schemas.listen.as_deref(), Some("0.0.0.0:7190"));
        assert!(read("docker-compose.yml").contains(&format!(":{}:7190", 7190 + number)));

        let client = &services["client"];
        let (_, bootstrap) = client
            .iter()
            .find(|(name, _)| name == "HIGHWATER_BOOTSTRAP")
            .unwrap();
        assert!(bootstrap.split(',').any(|address| address == advertised));
    }
}

#[test]
fn the_chart_has_the_same_version_settings_and_alert_rules_as_the_binary() {
    let chart = workspace_root().join("packaging/kubernetes/chart");
    let version = env!("CARGO_PKG_VERSION");
    let versions = format!("\nversion: {version}\nappVersion: {version}\n");
    let is_current = read(chart.join("Chart.yaml")).contains(&versions);
    assert!(is_current, "Chart.yaml lacks {versions}");

    let keys: BTreeSet<&str> = SETTINGS.iter().map(|setting| setting.key).collect();
    let settings = Vec::from_iter(keys).join("\n") + "\n";
    let rules = run("monitoring alerts").ok();
    for (name, text) in [
        ("files/settings.txt", settings),
        ("files/alerts.yml", rules),
    ] {
        if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
            std::fs::write(chart.join(name), &text).unwrap();
        }
        let remedy = "run this test with HIGHWATER_TEST_BLESS=1";
        let is_current = read(chart.join(name)) == text;
        assert!(is_current, "{name} of the chart is outdated: {remedy}");
    }
}
