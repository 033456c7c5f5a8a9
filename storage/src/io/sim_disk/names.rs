//! The names of a simulated disk, and their changes.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::InodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Dir,
    File(InodeId),
}

/// Files and directories by the bytes of their path: a comparison of paths would take longer than the rest of an operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Names(BTreeMap<Vec<u8>, Node>);

impl Names {
    pub(super) fn get(&self, path: &Path) -> Option<Node> {
        self.0.get(path.as_os_str().as_bytes()).copied()
    }

    pub(super) fn insert(&mut self, path: &Path, node: Node) {
        self.0.insert(path.as_os_str().as_bytes().to_vec(), node);
    }

    pub(super) fn remove(&mut self, path: &Path) {
        self.0.remove(path.as_os_str().as_bytes());
    }

    /// All files.
    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, InodeId)> {
        self.0.iter().filter_map(|(path, node)| match node {
            Node::File(inode) => Some((Path::new(OsStr::from_bytes(path)), *inode)),
            Node::Dir => None,
        })
    }

    /// Everything below a directory, with its path from there.
    fn below(&self, dir: &Path) -> impl Iterator<Item = (&OsStr, Node)> {
        let mut prefix = dir.as_os_str().as_bytes().to_vec();
        if !prefix.ends_with(b"/") {
            prefix.push(b'/');
        }
        let from = self.0.range(prefix.clone()..);
        let below = from.map_while(move |(path, node)| Some((path.strip_prefix(&*prefix)?, node)));
        below
            .filter(|(rest, _)| !rest.is_empty())
            .map(|(rest, node)| (OsStr::from_bytes(rest), *node))
    }

    /// The names in a directory.
    pub(super) fn children(&self, dir: &Path) -> impl Iterator<Item = (&OsStr, Node)> {
        let below = self.below(dir);
        below.filter(|(rest, _)| !rest.as_bytes().contains(&b'/'))
    }
}

/// A change of names.
#[derive(Debug, Clone)]
pub(super) enum NameOp {
    Put(PathBuf, Node),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl NameOp {
    pub(super) fn touches(&self, dir: &Path) -> bool {
        match self {
            Self::Put(path, _) | Self::Remove(path) => path.parent() == Some(dir),
            Self::Rename(from, to) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }

    pub(super) fn apply(&self, names: &mut Names) {
        match self {
            Self::Put(path, node) => names.insert(path, *node),
            Self::Remove(path) => names.remove(path),
            Self::Rename(from, to) => {
                let Some(node) = names.get(from) else {
                    return;
                };
                names.remove(from);
                names.insert(to, node);
                if node == Node::Dir {
                    let below = names.below(from);
                    let moved: Vec<_> = below.map(|(rest, node)| (rest.to_owned(), node)).collect();
                    for (rest, node) in moved {
                        names.remove(&from.join(&rest));
                        names.insert(&to.join(&rest), node);
                    }
                }
            }
        }
    }
}
