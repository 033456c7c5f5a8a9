//! Passwords, tokens and private keys in memory, and the files that they come from.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

/// Size of the largest file of a secret, in bytes. The longest RSA keys need a fifth of it.
const FILE_BYTES_MAX: usize = 64 << 10;

/// A text that must not be seen: it prints as `***`, is compared in constant time, and is wiped when it is dropped.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

/// Reason why the file of a secret cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SecretFileError {
    /// The operating system reported an error, or the content is not text.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// Every user of the machine has access to it. A group may have: that is how containers get their secrets.
    #[error("{0} is open to all users of this machine; run `chmod o-rwx {0}`", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// It is empty, or too large for a secret.
    #[error("{} must have between 1 and {FILE_BYTES_MAX} bytes", path.display())]
    Size {
        /// The file.
        path: PathBuf,
    },
}

impl Secret {
    /// Takes the text without copying it.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// The text. Must not reach a log or an error message.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Reads a file, without the line breaks at its end.
    ///
    /// # Errors
    /// [`SecretFileError`]
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        let path = || path.to_owned();
        let unreadable = |source| SecretFileError::Unreadable {
            path: path(),
            source,
        };
        let file = File::open(path()).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.permissions().mode() & 0o006 != 0 {
            return Err(SecretFileError::Exposed { path: path() });
        }
        // A buffer that grows would leave copies behind.
        let mut text = Zeroizing::new(String::with_capacity(FILE_BYTES_MAX + 2));
        let mut file = file.take(FILE_BYTES_MAX as u64 + 1);
        let length = file.read_to_string(&mut text).map_err(unreadable)?;
        match text.trim_end_matches(['\r', '\n']) {
            text if text.is_empty() || length > FILE_BYTES_MAX => {
                Err(SecretFileError::Size { path: path() })
            }
            text => Ok(Self::new(text.to_owned())),
        }
    }

    /// Writes a file that only its owner can read, and syncs it. An existing file is replaced in one step.
    ///
    /// # Errors
    /// Those of the operating system.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let mut draft = path.as_os_str().to_owned();
        draft.push(".new");
        // The mode counts only for a file that is created, so a leftover must not be reused.
        let _ = std::fs::remove_file(&draft);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(&draft)?;
        file.write_all(self.expose().trim_end_matches('\n').as_bytes())?;
        file.write_all(b"\n")?;
        file.sync_all()?;
        std::fs::rename(&draft, path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self::new(text.to_owned())
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_printed() {
        let secret = Secret::from("hunter2");
        assert_eq!(format!("{secret} {secret:?} {secret:#?}"), "*** *** ***");
    }

    #[test]
    fn a_file_that_everybody_can_read_is_refused_with_the_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        Secret::from("hunter2").write(&path).unwrap();
        assert_eq!(Secret::read(&path).unwrap().expose(), "hunter2");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let error = Secret::read(&path).unwrap_err().to_string();
        assert!(error.contains("chmod o-rwx"), "{error}");
    }
}
