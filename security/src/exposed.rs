//! Files of secrets that all users of the machine can read: refused, unless their mode cannot be changed.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::SecretFileError;
use crate::platform::Exposure;

static HANDLER: OnceLock<fn(&str)> = OnceLock::new();

/// Keys are read for every connection, and each gets one warning.
static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Sends the warnings about files of secrets to `handler` instead of `tracing`. Only the first call has an effect.
pub fn set_warning_handler(handler: fn(&str)) {
    HANDLER.get_or_init(|| handler);
}

pub(crate) fn warn_once(warning: &str) {
    let is_first = WARNED.lock().insert(warning.to_owned());
    match HANDLER.get() {
        _ if !is_first => {}
        Some(handler) => handler(warning),
        None => tracing::warn!("{warning}"),
    }
}

pub(crate) fn check(path: &Path, exposure: Exposure) -> Result<(), SecretFileError> {
    let path = path.to_owned();
    match exposure {
        Exposure::Own => Err(SecretFileError::Exposed { path }),
        Exposure::Foreign(user) => Err(SecretFileError::ExposedByOwner { path, user }),
        Exposure::Unchangeable => {
            let warning = format!(
                "{} is open to all users of this machine, and its file system does not let chmod change that; mount it with \
                 mode 0440 (in Kubernetes: defaultMode and fsGroup)",
                path.display()
            );
            warn_once(&warning);
            Ok(())
        }
    }
}

/// A path as one word of a shell command.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-@+:,=".contains(c);
    if text.chars().all(is_plain) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The warnings about this file during `action`. All tests share the handler.
    pub(crate) fn warnings_of(path: &Path, action: impl FnOnce()) -> Vec<String> {
        static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());
        set_warning_handler(|warning| WARNINGS.lock().push(warning.to_owned()));
        action();
        let mut warnings = WARNINGS.lock().clone();
        warnings.retain(|warning| warning.starts_with(path.to_str().unwrap()));
        warnings
    }

    #[test]
    fn a_world_readable_key_on_a_read_only_mount_is_accepted_with_one_warning() {
        let path = Path::new("/run/secrets/tls.key");
        let warnings = warnings_of(path, || {
            for _ in 0..2 {
                check(path, Exposure::Unchangeable).unwrap();
            }
        });
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with("/run/secrets/tls.key is open to all"));
    }

    #[test]
    fn the_error_for_a_world_readable_key_owned_by_another_user_suggests_chown() {
        let error = check(Path::new("/etc/a.key"), Exposure::Foreign(999)).unwrap_err();
        let remedy = "`sudo chown 999 /etc/a.key && sudo chmod o-rwx /etc/a.key`";
        assert!(error.to_string().ends_with(remedy), "{error}");
    }
}
