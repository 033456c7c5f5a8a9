//! Passwords, tokens and private keys in memory, and the files that they come from.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, Read as _, Write};
use std::path::{Path, PathBuf};

use highwater_protocol::text::{self, TextError};
use highwater_protocol::units::format_size;
use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::exposed::{self, quoted};
use crate::platform;

/// Size of the largest file of a secret, in bytes. The longest RSA keys need a fifth of it.
const FILE_BYTES_MAX: u64 = 64 << 10;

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
    #[error("{} is open to all users of this machine; run `chmod o-rwx {}`", path.display(), quoted(path))]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// It is empty, or too large for a secret.
    #[error("{} is blank, or larger than the limit of {}", path.display(), format_size(FILE_BYTES_MAX))]
    Size {
        /// The file.
        path: PathBuf,
    },
    /// Like [`Self::Exposed`], for a file of another user: after `chmod` alone this process could not read it.
    #[error(
        "{0} is open to all users of this machine; run `sudo chown {user} {1} && sudo chmod o-rwx {1}`",
        path.display(),
        quoted(path)
    )]
    ExposedByOwner {
        /// The file.
        path: PathBuf,
        /// The user id of this process.
        user: u32,
    },
}

impl SecretFileError {
    fn of(path: &Path, error: TextError) -> Self {
        let path = path.to_owned();
        match error {
            TextError::TooLarge { .. } => Self::Size { path },
            other => Self::Unreadable {
                path,
                source: other.into(),
            },
        }
    }
}

/// The bytes of a file that must not be open to all users.
pub(crate) fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, SecretFileError> {
    let unreadable = |error: io::Error| SecretFileError::of(path, error.into());
    let file = File::open(path).map_err(unreadable)?;
    if let Some(exposure) = platform::exposure(&file).map_err(unreadable)? {
        exposed::check(path, exposure)?;
    }
    let bytes = text::read_bytes(file, FILE_BYTES_MAX).map(Zeroizing::new);
    bytes.map_err(|error| SecretFileError::of(path, error))
}

/// Without blank lines at both ends. Spaces in the other lines may be part of a password, and so may a line of nothing else.
fn without_blank_lines(text: &str) -> &str {
    let Some(first) = text.find(|c: char| !c.is_whitespace()) else {
        return text.trim_matches('\n');
    };
    let start = text[..first].rfind('\n').map_or(0, |at| at + 1);
    let last = text.trim_end().len();
    let end = text[last..].find('\n').map_or(text.len(), |at| last + at);
    &text[start..end]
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

    /// Reads a file of at most 64 KiB in UTF-8 or marked UTF-16, without its byte order mark and the blank lines around the text.
    ///
    /// A file that is open to all users is refused. If its file system does not let anybody change that, it is read with a
    /// [warning](crate::set_warning_handler). So is a single line with a space at either end, which is part of the secret.
    ///
    /// # Errors
    /// [`SecretFileError`]
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        let secret = Self::read_lines(path)?;
        let line = secret.expose();
        // `echo password > file` in cmd.exe writes the space before `>`.
        if !line.contains('\n') && line.trim().len() < line.len() {
            exposed::warn_once(&format!(
                "{} starts or ends with a space, which counts as part of the password",
                path.display()
            ));
        }
        Ok(secret)
    }

    /// Like [`Self::read`], without the warning about spaces.
    pub(crate) fn read_lines(path: &Path) -> Result<Self, SecretFileError> {
        let decoded = text::decode(&read_bytes(path)?).map(Zeroizing::new);
        let decoded = decoded.map_err(|error| SecretFileError::of(path, error))?;
        match without_blank_lines(&decoded) {
            "" => Err(SecretFileError::Size {
                path: path.to_owned(),
            }),
            secret => Ok(secret.into()),
        }
    }

    /// Reads the first line of a stream, such as standard input, in the encodings of [`Self::read`]. It may be empty.
    ///
    /// # Errors
    /// [`TextError`], also for more than 64 KiB.
    pub fn read_line(input: impl BufRead) -> Result<Self, TextError> {
        let mut input = input.take(FILE_BYTES_MAX + 1);
        let mut line = Zeroizing::new(Vec::new());
        input.read_until(b'\n', &mut line)?;
        // Only in UTF-8 does that byte end a line. There the stream may stay open, so nothing more is read.
        if text::is_utf16(&line) {
            input.read_to_end(&mut line)?;
        }
        let decoded = Zeroizing::new(text::read(line.as_slice(), FILE_BYTES_MAX)?);
        Ok(decoded.lines().next().unwrap_or_default().into())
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
        let mut file = platform::create_private_file(Path::new(&draft))?;
        file.write_all(self.expose().trim_end_matches('\n').as_bytes())?;
        file.write_all(b"\n")?;
        file.sync_all()?;
        std::fs::rename(&draft, path)?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        platform::sync_dir(dir.unwrap_or(Path::new(".")))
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

    fn read(bytes: &[u8]) -> Result<Secret, SecretFileError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        Secret::read(file.path())
    }

    #[test]
    fn a_password_is_read_the_same_with_any_encoding_bom_or_line_ending() {
        // In UTF-16, the third character has the byte of a line feed.
        let password = " p\u{10a}ss wörd ";
        for end in ["", "\n", "\r\n", "\r", "\r\n\r\n", "\n \t\n"] {
            let plain = format!("{password}{end}");
            let text = format!("\u{feff}{plain}");
            let little: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<_> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [plain.into_bytes(), text.into_bytes(), little, big] {
                assert_eq!(read(&bytes).unwrap().expose(), password, "{bytes:?}");
                let line = Secret::read_line(bytes.as_slice()).unwrap();
                assert_eq!(line.expose(), password, "{bytes:?}");
            }
        }
        assert_eq!(read(b"\r\none\r\ntwo\r\n").unwrap().expose(), "one\ntwo");
    }

    #[test]
    fn a_space_around_a_password_is_kept_with_a_warning() {
        for (password, count) in [("hunter2 ", 1), ("\thunter2", 1), ("hunter 2", 0)] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(format!("{password}\r\n").as_bytes())
                .unwrap();
            let warnings = exposed::tests::warnings_of(file.path(), || {
                assert_eq!(Secret::read(file.path()).unwrap().expose(), password);
            });
            assert_eq!(warnings.len(), count, "{password:?}");
        }
    }

    #[test]
    fn a_password_that_is_empty_too_large_or_not_text_is_refused() {
        let large = vec![b'x'; (64 << 10) + 1];
        for bytes in ["\u{feff}\r\n".as_bytes(), large.as_slice()] {
            assert!(matches!(read(bytes), Err(SecretFileError::Size { .. })));
        }
        let error = read(b"hunter\xe9").unwrap_err().to_string();
        assert!(
            error.contains("line 1") && !error.contains("hunter"),
            "{error}"
        );
        let unmarked = b"p\0w\0\n\0".as_slice();
        assert!(read(unmarked).is_err() && Secret::read_line(unmarked).is_err());
        for byte in [b'x', 0] {
            let endless = Secret::read_line(io::BufReader::new(io::repeat(byte)));
            assert!(matches!(endless, Err(TextError::TooLarge { .. })));
        }
    }

    #[test]
    fn a_line_is_read_without_waiting_for_the_end_of_the_stream() {
        let mut input = "one\ntwo".as_bytes();
        assert_eq!(Secret::read_line(&mut input).unwrap().expose(), "one");
        assert_eq!(input, b"two");
    }
}
