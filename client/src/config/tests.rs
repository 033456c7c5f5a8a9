//! Files, variables and profiles, from their bytes to the settings.

use std::ffi::OsString;

use tempfile::TempDir;

use super::sources::variable_of;
use super::*;

/// A configuration directory.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// With the profiles `prod` and `test`, and a `client.toml`.
    fn with_profiles() -> Self {
        let home = Self::new();
        home.write("highwater/client.toml", "bootstrap = 'usual'");
        home.write("highwater/profiles/test.toml", "bootstrap = 'test'");
        let prod = "bootstrap = ['p1', 'p2:1']\nuser = 'ann'";
        home.write("highwater/profiles/prod.toml", prod);
        home
    }

    /// The file can be read only by its owner.
    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        Secret::from("").write(&path).unwrap();
        std::fs::write(&path, bytes).unwrap();
        path
    }

    /// `flags` are `-b`, `--profile` and `--client-config`, each with a value.
    fn find(
        &self,
        variables: &[(&str, &str)],
        flags: &[(&str, &str)],
    ) -> Result<ClientSettings, ClientConfigError> {
        let mut all = BTreeMap::from([("XDG_CONFIG_HOME", self.0.path().to_str().unwrap())]);
        all.extend(variables.iter().copied());
        let flags = BTreeMap::from_iter(flags.iter().copied());
        let mut overrides = ClientSettings::default();
        if let Some(list) = flags.get("-b") {
            overrides.set(BOOTSTRAP, *list);
        }
        let environment = |name: &str| all.get(name).map(OsString::from);
        let file = flags.get("--client-config").map(Path::new);
        let profile = flags.get("--profile").copied();
        ClientSettings::find_in(&environment, file, profile, overrides)
    }

    fn error(&self, variables: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
        let loaded = self.find(variables, flags).and_then(ClientSettings::load);
        loaded.unwrap_err().to_string()
    }
}

fn read(name: &str, bytes: impl AsRef<[u8]>) -> Result<ClientSettings, ClientConfigError> {
    ClientSettings::read(&Home::new().write(name, bytes))
}

fn error_of(name: &str, bytes: impl AsRef<[u8]>) -> String {
    let loaded = read(name, bytes).and_then(ClientSettings::load);
    loaded.unwrap_err().to_string()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:.500}");
}

#[test]
fn a_file_gives_the_same_settings_in_any_format_encoding_and_line_ending() {
    for (name, clean) in [
        ("client.toml", "bootstrap = ['a', 'b:2']\nuser = 'ann'\n"),
        ("own.properties", "bootstrap = 'a,b:2'\nuser = 'ann'\n"),
        ("client.properties", "bootstrap.servers=a, b:2\nuser=ann\n"),
        ("kcat.conf", "metadata.broker.list : a,\\\n b:2\nuser=ann"),
    ] {
        let text = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [clean.as_bytes(), text.as_bytes(), wide.as_slice()] {
            let settings = read(name, bytes).unwrap();
            assert_eq!(settings.addresses(false).unwrap(), ["a:7171", "b:2"]);
            assert_eq!(settings.get(USER), Some("ann"));
            assert!(settings.warnings().is_empty());
        }
    }
}

#[test]
fn a_file_in_latin_1_is_refused_with_its_line() {
    let bytes = b"bootstrap.servers=a\nuser=M\xfcller";
    for name in ["client.properties", "client.toml"] {
        assert_has(&error_of(name, bytes), "line 2: it is not UTF-8");
    }
}

#[test]
fn a_config_file_error_names_the_likely_cause_without_revealing_values() {
    for (text, words) in [
        ("user = “hunter2”", "typographic"),
        ("user = hunter2", "need quotes"),
        ("user\u{a0}= 'hunter2'", "non-breaking space"),
        ("user = 'hunter2'\n\u{1a}", "invisible character"),
        ("```toml\nuser = 'hunter2'\n```", "code fence"),
        ("user: hunter2", "line 1: this is YAML"),
        ("user = 'a'\nuser = 'b'", "line 2: duplicate key `user`"),
        ("tls.trust.file = '~/ca.pem'", "only a shell expands `~`"),
        ("user = 'a'\npassword.file = '~/p'", "only a shell expands"),
        ("tls.trust.file = \"C:\\temp\"", "write the path with `/`"),
    ] {
        let error = error_of("client.toml", text);
        assert_has(&error, words);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_client_config_file_larger_than_1_mib_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(1 << 30).unwrap();
    let error = ClientConfig::read(file.path()).unwrap_err().to_string();
    assert_has(&error, "larger than 1MiB");
}

#[test]
fn a_client_config_file_with_deeply_nested_toml_keys_is_refused() {
    let key = ["a"; 80].join(".");
    let opening = format!("{{{key} = ").repeat(78);
    let text = format!("{key} = {opening}1{}", "}".repeat(78));
    assert_has(&error_of("client.toml", text), "the key is too long");
    let text = format!("a = [{opening}1{}]", "}".repeat(78));
    assert_has(&error_of("client.toml", text), "a must be text");
}

#[test]
fn a_mistake_in_tls_settings_is_an_error_and_does_not_turn_tls_off() {
    for (text, words) in [
        ("tls.trust = 'file'", "not a setting"),
        ("tls.key.file = 'file'", "needs all of"),
        (
            "\ntls.trust.file = 1",
            "line 2: tls.trust.file must be text",
        ),
        ("\ntls.trust.file = 'missing'", "client.toml, line 2)"),
        ("tls.trust.file = \"C:\\Users\\ca.pem\"", "single quotes"),
        ("bootstrap = 'SSL://h:1'", "asks for TLS"),
        ("security.protocol=SSL", "must not be named .toml"),
    ] {
        assert_has(&error_of("client.toml", text), words);
    }
}

#[test]
fn sasl_credentials_are_read_from_java_and_librdkafka_properties() {
    let module =
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required";
    let jaas = |options: &str| format!("{module} {options}");
    for (login, password) in [
        (jaas(r#"username="ann" password="a b;c=d";"#), "a b;c=d"),
        (jaas("\\\n  password='a\"b' \\\n  username = ann"), "a\"b"),
        (jaas(r#"username=\"ann\" password="a\\"\\\\b" ;"#), "a\"\\b"),
        (
            "sasl.username=ann\nsasl.password=a\\b=#\" ".into(),
            "a\\b=#\"",
        ),
    ] {
        for (mechanism, hash) in [
            ("sasl.mechanism=SCRAM-SHA-512", ScramHash::Sha512),
            ("sasl.mechanisms=plain", ScramHash::Sha256),
        ] {
            let text = format!("security.protocol=sasl_plaintext\n{mechanism}\n{login}");
            let settings = read("client.properties", &text).unwrap();
            assert_eq!(settings.kafka.password, Some(password.into()), "{text}");
            assert_eq!(settings.kafka.hash, Some(hash));
            assert!(settings.warnings().is_empty());
            let credentials = settings.load().unwrap().credentials.unwrap();
            assert_eq!(format!("{credentials:?}"), "the password of ann");
        }
    }
}

#[test]
fn tls_and_token_paths_are_read_from_java_and_librdkafka_properties() {
    let home = Home::new();
    let beside = home.write("beside.pem", "");
    for (text, key, file) in [
        (
            "ssl.truststore.location=/a\nssl.truststore.type=PEM",
            TRUST,
            "/a",
        ),
        ("ssl.keystore.location=/a", CERTIFICATE, "/a"),
        ("ssl.keystore.location=/a", KEY, "/a"),
        ("ssl.ca.location=C:\\a.pem", TRUST, "C:\\a.pem"),
        (
            "ssl.ca.location=beside.pem",
            TRUST,
            beside.to_str().unwrap(),
        ),
        ("ssl.certificate.location=/a", CERTIFICATE, "/a"),
        ("ssl.key.location=/a", KEY, "/a"),
        ("sasl.oauthbearer.token.endpoint.url=file:///a", TOKEN, "/a"),
    ] {
        let text = format!("security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n{text}");
        let settings = ClientSettings::read(&home.write("client.properties", text)).unwrap();
        assert_eq!(settings.get(key), Some(file));
        assert!(settings.kafka.needs_tls && settings.warnings().is_empty());
    }
}

#[test]
fn the_error_for_a_jks_truststore_suggests_the_keytool_conversion_command() {
    let home = Home::new();
    let store = home.write("trust.jks", b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\0");
    let text = format!(
        "security.protocol=SSL\nssl.truststore.location={}",
        store.display()
    );
    let error = error_of("client.properties", text);
    assert_has(&error, "keytool -importkeystore");
    assert_has(&error, "client.properties, line 2)");
}

#[test]
fn ignored_properties_are_listed_in_warnings() {
    let text = "acks=1\nacks=all\nsecurity.protocol=SSL\nssl.endpoint.identification.algorithm=\nsasl.password=hunter2";
    let settings = read("client.properties", text).unwrap();
    let warnings = settings.warnings().iter();
    let warnings: Vec<_> = warnings
        .map(|one| one.split_once(": ").unwrap().1)
        .collect();
    let expected = [
        "line 2: acks replaces line 1",
        "security.protocol turns off sasl.password",
        "ignored: acks, ssl.endpoint.identification.algorithm",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn insecure_or_invalid_security_properties_are_refused_without_revealing_secrets() {
    let tls = "security.protocol=SSL\n";
    let sasl = "security.protocol=SASL_PLAINTEXT\n";
    let plain = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
    let jaas = format!("{plain}sasl.jaas.config=M required username=\"ann\" ");
    let jaas = jaas.as_str();
    for (start, rest, words) in [
        ("", "hunter2", "line 1 is not a setting"),
        ("", "sasl.password=hunter2", "would be in plain text"),
        ("", "securty.protocol=SSL", "would be in plain text"),
        ("", "security.protocol=TLS", "must be PLAINTEXT, SSL"),
        ("", "config.providers=file", "less safe"),
        (tls, "ssl.crl.location=a", "line 2: ssl.crl.location is"),
        (tls, "ssl.truststore.locaton=a", "misspelt"),
        (tls, "ssl.keystore.type=PKCS11", "use a store in PEM"),
        (
            tls,
            "ssl.keystore.key=hunter2",
            "with ssl.keystore.location",
        ),
        (sasl, "", "sasl.mechanism must be SCRAM"),
        (sasl, "sasl.mechanism=GSSAPI", "must be SCRAM"),
        (sasl, "sasl.mechanism=OAUTHBEARER", "oidc.token.file"),
        (plain, "", "line 2: sasl.mechanism needs sasl.jaas.config"),
        (plain, "sasl.password=hunter2", "needs sasl.username"),
        (jaas, ";", "is not of the form"),
        (jaas, "\npassword=\"hunter2\";", "end with a backslash"),
        (jaas, "password=\"hunter2;", "not closed"),
        (jaas, "password=“hunter2”;", "typographic"),
        (jaas, "password=hunter2 tokenauth=true;", "an option other"),
        (
            jaas,
            "password=a\nsasl.username=ann\nsasl.password=hunter2",
            "different logins",
        ),
    ] {
        let error = error_of("client.properties", format!("{start}{rest}"));
        assert_has(&error, words);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn environment_variables_override_the_client_config_file() {
    let home = Home::new();
    let bootstrap = |variables: &[(&str, &str)]| {
        let settings = home.find(variables, &[]).unwrap();
        settings.load().unwrap().bootstrap
    };
    assert_eq!(bootstrap(&[]), ["127.0.0.1:7171"]);
    let file = format!(
        "{}\r",
        home.write("a.toml", "bootstrap = ['a:1']").display()
    );
    let file = ("HIGHWATER_CLIENT_CONFIG", file.as_str());
    assert_eq!(bootstrap(&[file]), ["a:1"]);
    let brokers = ("HIGHWATER_BOOTSTRAP", "\"b:1,c:2\"\r");
    assert_eq!(bootstrap(&[file, brokers]), ["b:1", "c:2"]);
}

#[test]
fn blank_environment_variables_are_ignored_and_invalid_ones_are_named_in_the_error() {
    let home = Home::with_profiles();
    let others = ["HIGHWATER_CLIENT_CONFIG", "HIGHWATER_PROFILE"].map(str::to_owned);
    for name in KEYS.map(variable_of).iter().chain(&others) {
        for blank in ["", " ", "\r", "\"\""] {
            let config = home.find(&[(name.as_str(), blank)], &[]).unwrap();
            assert_eq!(config.load().unwrap().bootstrap, ["usual:7171"], "{name}");
        }
        let error = home.error(&[(name.as_str(), "/missing")], &[]);
        assert_has(&error, &format!("(from {name})"));
    }
    assert_has(&home.error(&[], &[("-b", "")]), "it is empty");
}

#[test]
fn flags_override_variables_and_variables_override_the_default_profile() {
    let home = Home::with_profiles();
    let chosen = |variables: &[(&str, &str)], flags: &[(&str, &str)]| {
        let settings = home.find(variables, flags).unwrap();
        let profile = settings.profile().unwrap_or("none");
        format!("{profile} at {}", settings.get(BOOTSTRAP).unwrap())
    };
    assert_eq!(chosen(&[], &[]), "none at usual");
    home.write("highwater/default-profile", "test\r\n");
    assert_eq!(chosen(&[], &[]), "test at test");
    let prod = ("HIGHWATER_PROFILE", "prod");
    assert_eq!(chosen(&[prod], &[]), "prod at p1,p2:1");
    let path = home.write("a.toml", "bootstrap = 'file'");
    let file = ("HIGHWATER_CLIENT_CONFIG", path.to_str().unwrap());
    assert_eq!(chosen(&[file], &[]), "none at file");
    let (by_file, by_name) = (("--client-config", file.1), ("--profile", "test"));
    assert_eq!(chosen(&[prod], &[by_file]), "none at file");
    let all = [prod, file, ("HIGHWATER_BOOTSTRAP", "other")];
    assert_eq!(chosen(&all, &[by_name]), "test at test");
    assert_eq!(chosen(&all, &[by_name, ("-b", "b")]), "test at b");
    assert_has(&home.error(&[prod, file], &[]), "both set");
    assert_has(&home.error(&[], &[by_file, by_name]), "both set");
}

#[test]
fn profile_credentials_are_not_used_if_the_bootstrap_list_has_a_broker_outside_the_profile() {
    let home = Home::with_profiles();
    home.write("highwater/default-profile", "prod");
    for (brokers, user) in [
        ("P1:7171, http://p2:1/", Some("ann")),
        ("p1,other", None),
        ("p2", None),
    ] {
        let by_variable = home.find(&[("HIGHWATER_BOOTSTRAP", brokers)], &[]).unwrap();
        assert_eq!(by_variable.get(USER), user, "{brokers}");
        let by_flag = home.find(&[("HIGHWATER_PROFILE", "prod")], &[("-b", brokers)]);
        let by_flag = by_flag.unwrap();
        assert_eq!(by_flag.get(USER), user, "{brokers}");
        assert_eq!(by_flag.warnings().is_empty(), user.is_some());
    }
}

#[test]
fn profile_settings_override_the_config_file_that_the_profile_includes() {
    let home = Home::new();
    home.write("a.properties", "bootstrap.servers=a:9092\nuser=ann");
    let text = "config.file = '../../a.properties'\nbootstrap = 'a'";
    home.write("highwater/profiles/a.toml", text);
    let settings = home.find(&[], &[("--profile", "a")]).unwrap();
    assert_eq!(settings.get(BOOTSTRAP), Some("a"));
    assert_eq!(settings.get(USER), Some("ann"));
    assert_eq!(settings.unknown_key(), None);
}

#[test]
fn the_error_for_an_unknown_config_profile_lists_the_available_profiles() {
    assert_has(&Home::new().error(&[], &[("--profile", "a")]), "has none");
    let home = Home::with_profiles();
    for name in ["prd", "../client", ""] {
        let error = home.error(&[], &[("--profile", name)]);
        assert_has(&error, "the profiles are prod, test");
    }
    home.write("highwater/default-profile", "gone");
    assert_has(&home.error(&[], &[]), "default-profile)");
}
