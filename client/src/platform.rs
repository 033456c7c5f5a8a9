//! Everything that differs between operating systems: where their files are.

use std::ffi::OsString;
use std::path::PathBuf;

/// Where Linux distributions and macOS keep the public authorities. Windows has no such file.
const SYSTEM_TRUST: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The PEM file with the public authorities that this machine trusts, if it has one.
#[must_use]
pub fn system_trust_file() -> Option<PathBuf> {
    let mut files = SYSTEM_TRUST.into_iter().map(PathBuf::from);
    // On Windows these paths are on the current drive, where any user may create them.
    files.find(|file| cfg!(unix) && file.exists())
}

/// Highwater's folder in the user's configuration directory. `system` is a value of [`std::env::consts::OS`].
pub(crate) fn config_dir(
    system: &str,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Option<PathBuf> {
    let of = |name: &str| variable(name).map(PathBuf::from);
    let dir = of("XDG_CONFIG_HOME").or_else(|| match system {
        "windows" => of("APPDATA"),
        "macos" => Some(of("HOME")?.join("Library/Application Support")),
        _ => Some(of("HOME")?.join(".config")),
    })?;
    Some(dir.join("highwater"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_config_directory_follows_the_convention_of_each_operating_system() {
        for (system, usual) in [
            ("linux", "HOME/.config/highwater"),
            ("macos", "HOME/Library/Application Support/highwater"),
            ("windows", "APPDATA/highwater"),
        ] {
            let without_xdg = |name: &str| (name != "XDG_CONFIG_HOME").then(|| name.into());
            assert_eq!(config_dir(system, without_xdg), Some(usual.into()));
            let with_xdg = config_dir(system, |name| Some(name.into()));
            assert_eq!(with_xdg, Some("XDG_CONFIG_HOME/highwater".into()));
            assert_eq!(config_dir(system, |_| None), None);
        }
    }
}
