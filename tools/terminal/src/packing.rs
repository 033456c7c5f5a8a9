//! Tells compressed files by their first bytes.

use std::fmt;

/// A format of compressed files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    /// That of `.gz` files.
    Gzip,
    /// That of `.zst` files.
    Zstd,
    /// That of `.xz` files.
    Xz,
    /// That of `.bz2` files.
    Bzip2,
    /// That of `.lz4` files.
    Lz4,
    /// That of `.zip` files.
    Zip,
}

impl Packing {
    /// The format of a file that begins with these bytes.
    pub fn of(start: &[u8]) -> Option<Self> {
        match start {
            [0x1f, 0x8b, 8, ..] => Some(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Self::Zstd),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            [b'B', b'Z', b'h', _, block @ ..] if block.starts_with(b"1AY&SY") => Some(Self::Bzip2),
            [0x04, 0x22, 0x4d, 0x18, ..] => Some(Self::Lz4),
            [b'P', b'K', 3, 4, ..] => Some(Self::Zip),
            _ => None,
        }
    }

    /// The format that the extension of a file name stands for.
    pub fn of_extension(extension: &str) -> Option<Self> {
        match extension {
            "gz" | "tgz" => Some(Self::Gzip),
            "zst" | "tzst" => Some(Self::Zstd),
            "xz" | "txz" => Some(Self::Xz),
            "bz2" | "tbz2" => Some(Self::Bzip2),
            "lz4" => Some(Self::Lz4),
            "zip" => Some(Self::Zip),
            _ => None,
        }
    }

    /// The command that writes the content of such a file to stdout.
    pub fn unpacker(self) -> String {
        match self {
            Self::Zip => "unzip -p FILE".to_owned(),
            program => format!("{program} -dc FILE"),
        }
    }
}

/// The name of the format, which is also that of its program.
impl fmt::Display for Packing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Xz => "xz",
            Self::Bzip2 => "bzip2",
            Self::Lz4 => "lz4",
            Self::Zip => "zip",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_formats_are_detected_by_their_magic_numbers() {
        for (start, packing) in [
            (&b"\x1f\x8b\x08\0"[..], Some(Packing::Gzip)),
            (b"\x28\xb5\x2f\xfd\x04", Some(Packing::Zstd)),
            (b"\xfd7zXZ\0\0", Some(Packing::Xz)),
            (b"BZh91AY&SY", Some(Packing::Bzip2)),
            (b"\x04\x22\x4d\x18", Some(Packing::Lz4)),
            (b"PK\x03\x04", Some(Packing::Zip)),
            (b"BZh9 is a word", None),
            (b"PK:value", None),
            (b"", None),
        ] {
            assert_eq!(Packing::of(start), packing, "{start:?}");
        }
    }
}
