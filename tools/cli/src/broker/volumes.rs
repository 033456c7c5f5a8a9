//! Which directory has the data of a container that was written for an image of Kafka.
//!
//! A volume at the data path of such an image is used. But release 0.3.0 ignored it, so the data may be in our image's own directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use crate::exit::Failure;

/// The data directory of each image, and the highest directory at which Compose files mount a volume for it.
const KNOWN: [(&str, &str); 4] = [
    ("/var/lib/kafka/data", "/var/lib/kafka"),
    ("/bitnami/kafka/data", "/bitnami"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];

/// Any of these shows that a broker has used a directory, even if it has lost the others.
const OUR_FILES: [&str; 3] = ["identity", "data-dir", "raft"];
const KAFKAS_FILE: &str = "meta.properties";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Nothing,
    Ours,
    Kafkas,
    /// This user may not look into the directory.
    Hidden,
}

/// A directory that could have the data.
#[derive(Debug)]
pub(super) struct CandidateDir {
    pub(super) dir: PathBuf,
    /// The mount point of its volume, or else the directory itself.
    top: PathBuf,
    content: Content,
}

impl CandidateDir {
    pub(super) fn at(dir: &Path) -> Self {
        Self::below(dir, dir)
    }

    fn below(top: &Path, dir: &Path) -> Self {
        let mut levels = dir.ancestors().take_while(|level| level.starts_with(top));
        let content = if OUR_FILES.iter().any(|name| dir.join(name).exists()) {
            Content::Ours
        } else if levels.any(|level| level.join(KAFKAS_FILE).exists()) {
            Content::Kafkas
        } else if dir.join(KAFKAS_FILE).try_exists().is_err() {
            Content::Hidden
        } else {
            Content::Nothing
        };
        let (dir, top) = (dir.to_owned(), top.to_owned());
        Self { dir, top, content }
    }

    /// One volume can be mounted at two paths.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let id = |dir: &Path| dir.metadata().ok().map(|found| (found.dev(), found.ino()));
        self.dir == other.dir || id(&self.dir).is_some_and(|own| Some(own) == id(&other.dir))
    }

    /// Tells without a write whether the broker can create or use the directory.
    pub(super) fn check_writable(&self) -> Result<(), Failure> {
        let Some(nearest) = self.dir.ancestors().find(|level| level.exists()) else {
            return Ok(());
        };
        rustix::fs::access(nearest, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
            let (user, dir) = (rustix::process::getuid().as_raw(), nearest.display());
            Failure::error(format!("user {user} cannot write the broker's data to {dir}: {error}"))
                .hint(format!("mount a named volume there, or give the directory to that user with `chown -R {user}`"))
        })
    }
}

/// The volumes that are mounted for the data of an image of Kafka.
pub(super) fn mounted() -> Vec<CandidateDir> {
    mounted_in(&mount_table())
}

pub(super) fn mount_table() -> String {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    String::from_utf8_lossy(&table).into_owned()
}

fn mount_points(table: &str) -> impl Iterator<Item = &Path> {
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    points.map(Path::new)
}

fn mounted_in(table: &str) -> Vec<CandidateDir> {
    let points: Vec<&Path> = mount_points(table).collect();
    let volume = |(dir, highest): (&str, &str)| {
        let dir = Path::new(dir);
        let mut levels = dir
            .ancestors()
            .take_while(|level| level.starts_with(highest));
        let top = levels.find(|level| points.contains(level))?;
        Some(CandidateDir::below(top, dir))
    };
    KNOWN.into_iter().filter_map(volume).collect()
}

/// The volumes without those that are only another path of `default`, or of an earlier one.
pub(super) fn distinct(default: &CandidateDir, volumes: Vec<CandidateDir>) -> Vec<CandidateDir> {
    let mut kept: Vec<CandidateDir> = Vec::new();
    for volume in volumes {
        if !volume.is_same(default) && !kept.iter().any(|other| other.is_same(&volume)) {
            kept.push(volume);
        }
    }
    kept
}

/// Chooses the directory if no setting names one. Existing data comes first, then a volume.
pub(super) fn choose<'a>(
    default: &'a CandidateDir,
    volumes: &'a [CandidateDir],
) -> Result<&'a CandidateDir, Failure> {
    let all = std::iter::once(default).chain(volumes);
    let mut with_data = all.filter(|place| place.content == Content::Ours);
    match (with_data.next(), with_data.next()) {
        (Some(one), Some(other)) => {
            let (one, other) = (one.dir.display(), other.dir.display());
            Err(
                Failure::error(format!("both {one} and {other} hold a broker's data"))
                    .hint("name the one to use in KAFKA_LOG_DIRS"),
            )
        }
        (Some(only), None) => Ok(only),
        _ => match volumes
            .iter()
            .find(|place| place.content == Content::Kafkas)
        {
            Some(kafkas) => {
                let top = kafkas.top.display();
                Err(Failure::error(format!("the volume at {top} holds Kafka's data ({KAFKAS_FILE}), which Highwater cannot read"))
                    .hint("mount a new volume, and copy the topics with `highwater mirror`"))
            }
            None => Ok(volumes.first().unwrap_or(default)),
        },
    }
}

/// Takes a volume in place of a new directory that is on none, because that directory would go with its container.
pub(super) fn lasting<'a>(
    named: &'a CandidateDir,
    volumes: &'a [CandidateDir],
    table: &str,
) -> Result<&'a CandidateDir, Failure> {
    let has_it = |point: &Path| point.parent().is_some() && named.dir.starts_with(point);
    if named.content != Content::Nothing || mount_points(table).any(has_it) {
        return Ok(named);
    }
    choose(named, volumes)
}

/// Whether `dir` is on a volume that outlasts its container. An anonymous volume does not; its name has 64 hexadecimal digits.
fn is_kept(dir: &Path, table: &str) -> bool {
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        Some((fields.next()?, fields.next()?))
    });
    let above = mounts.filter(|(_, point)| *point != "/" && dir.starts_with(point));
    let is_random =
        |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let nearest = above.max_by_key(|(_, point)| point.len());
    nearest.is_some_and(|(source, _)| !source.split('/').any(is_random))
}

/// Refuses to add to data that would go with the container, while its owner counts on a volume.
pub(super) fn check_kept(
    used: &CandidateDir,
    volumes: &[CandidateDir],
    table: &str,
) -> Result<(), Failure> {
    let is_used = |place: &CandidateDir| place.is_same(used) || used.dir.starts_with(&place.top);
    let is_safe =
        used.content != Content::Ours || volumes.iter().any(is_used) || is_kept(&used.dir, table);
    let Some(unused) = volumes.first().filter(|_| !is_safe) else {
        return Ok(());
    };
    let (dir, top) = (used.dir.display(), unused.top.display());
    Err(Failure::error(format!(
        "the broker's data is in {dir}, which `docker compose down` loses, and not in the volume at {top}"
    ))
    .hint("keep this container until you have moved the files into the volume; see docs/start/COMPOSE.md#volumes"))
}

/// A secured broker uses no volume of Kafka's. It must not begin in `default` beside one: its owner counts on that volume.
pub(super) fn check_secured(
    default: &CandidateDir,
    volumes: &[CandidateDir],
) -> Result<(), Failure> {
    let is_used =
        |place: &CandidateDir| place.is_same(default) || default.dir.starts_with(&place.top);
    if default.content == Content::Ours || volumes.iter().any(is_used) {
        return Ok(());
    }
    let Some(unused) = volumes.first() else {
        return Ok(());
    };
    let (dir, top) = (default.dir.display(), unused.top.display());
    Err(Failure::error(format!(
        "the broker would start secured, with its data in {dir} and not in the volume at {top}"
    ))
    .hint(format!(
        "mount the volume at {dir} instead, or set KAFKA_LISTENERS for an open broker"
    )))
}

/// A warning for the data and for each volume that a broker in `used` leaves aside.
pub(super) fn warnings(
    used: &CandidateDir,
    default: &CandidateDir,
    volumes: &[CandidateDir],
) -> Vec<String> {
    let warning = |place: &CandidateDir, is_volume: bool| {
        let (dir, top) = (place.dir.display(), place.top.display());
        let problem = match place.content {
            _ if place.is_same(used) => return None,
            Content::Ours => format!("{dir} holds a broker's data, which is not used"),
            _ if is_volume && !used.dir.starts_with(&place.top) => {
                format!("the volume at {top} is not used")
            }
            Content::Hidden => {
                format!("{dir} may hold a broker's data, but this user cannot look into it")
            }
            _ => return None,
        };
        let used = used.dir.display();
        Some(format!(
            "{problem}; this broker's data is in {used}, and outlasts `docker compose down` only in a volume that you mount there"
        ))
    };
    let of_volumes = volumes.iter().filter_map(|place| warning(place, true));
    of_volumes.chain(warning(default, false)).collect()
}

#[cfg(test)]
mod tests {
    use super::Content::{Hidden, Kafkas, Nothing, Ours};
    use super::*;

    const ALL: [Content; 4] = [Nothing, Ours, Kafkas, Hidden];

    fn place(dir: &str, content: Content) -> CandidateDir {
        let (dir, top) = (PathBuf::from(dir), PathBuf::from(dir));
        CandidateDir { dir, top, content }
    }

    #[test]
    fn existing_data_comes_before_a_volume_and_is_never_left_in_silence() {
        for (own, mounted) in ALL
            .into_iter()
            .flat_map(|own| ALL.map(|mounted| (own, mounted)))
        {
            let (default, volumes) = (place("/no/default", own), [place("/no/volume", mounted)]);
            let outcome = match choose(&default, &volumes) {
                Ok(used) => format!(
                    "{}: {}",
                    used.dir.display(),
                    warnings(used, &default, &volumes).concat()
                ),
                Err(failure) => failure.message,
            };
            let expected = match (own, mounted) {
                (Ours, Ours) => "both /no/default and /no/volume hold",
                (Ours, _) => "/no/default: the volume at /no/volume is not used",
                (_, Kafkas) => "the volume at /no/volume holds Kafka's data",
                (Hidden, _) => "/no/volume: /no/default may hold",
                _ => {
                    assert_eq!(outcome, "/no/volume: ");
                    continue;
                }
            };
            assert!(
                outcome.starts_with(expected),
                "{own:?}, {mounted:?}: {outcome}"
            );
        }
    }

    #[test]
    fn without_a_volume_the_default_directory_is_used_without_a_warning() {
        for content in ALL {
            let default = place("/no/default", content);
            let used = choose(&default, &[]).unwrap();
            assert_eq!(used.dir, default.dir);
            assert!(warnings(used, &default, &[]).is_empty());
        }
    }

    #[test]
    fn a_secured_broker_does_not_begin_beside_a_volume_that_it_would_not_use() {
        for content in ALL {
            let volumes = [place("/no/volume", content)];
            let starts = |dir, own| check_secured(&place(dir, own), &volumes).is_ok();
            assert!(!starts("/no/default", Nothing));
            assert!(starts("/no/default", Ours));
            assert!(starts("/no/volume/data", Nothing));
        }
        assert!(check_secured(&place("/no/default", Nothing), &[]).is_ok());
    }

    #[test]
    fn a_volume_replaces_a_named_directory_only_if_that_is_new_and_on_no_volume() {
        let table = "1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /v /own rw - ext4 /dev/sda rw\n";
        let volumes = [place("/no/volume", Nothing)];
        for (dir, content, expected) in [
            ("/tmp/logs", Nothing, "/no/volume"),
            ("/tmp/logs", Ours, "/tmp/logs"),
            ("/own/logs", Nothing, "/own/logs"),
        ] {
            let named = place(dir, content);
            let used = lasting(&named, &volumes, table).unwrap();
            assert_eq!(used.dir, Path::new(expected));
            assert_eq!(lasting(&named, &[], table).unwrap().dir, named.dir);
        }
    }

    #[test]
    fn data_that_would_go_with_the_container_is_refused_beside_an_unused_volume() {
        let anonymous = format!("/var/lib/docker/volumes/{}/_data", "0a".repeat(32));
        for (source, point, is_allowed) in [
            ("/var/lib/docker/volumes/data/_data", "/no/default", true),
            ("/srv/broker", "/no", true),
            (anonymous.as_str(), "/no/default", false),
            ("/srv/broker", "/elsewhere", false),
        ] {
            let table = format!(
                "1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 {source} {point} rw - ext4 /dev/sda rw\n"
            );
            let starts = |dir, volumes: &[CandidateDir]| {
                check_kept(&place(dir, Ours), volumes, &table).is_ok()
            };
            let volumes = [place("/no/volume", Nothing)];
            assert_eq!(
                starts("/no/default", &volumes),
                is_allowed,
                "{source} {point}"
            );
            assert!(starts("/no/default", &[]) && starts("/no/volume", &volumes));
        }
    }

    #[test]
    fn of_two_volumes_the_one_with_data_is_used() {
        let default = place("/no/default", Nothing);
        let chosen = |first, second| {
            let volumes = [place("/no/first", first), place("/no/second", second)];
            choose(&default, &volumes)
                .ok()
                .map(|used| used.dir.display().to_string())
        };
        assert_eq!(chosen(Nothing, Nothing).unwrap(), "/no/first");
        assert_eq!(chosen(Kafkas, Ours).unwrap(), "/no/second");
        assert_eq!(chosen(Nothing, Kafkas), None);
        assert_eq!(chosen(Ours, Ours), None);
    }

    #[test]
    fn a_named_directory_gets_warnings_about_other_data_and_other_volumes() {
        for content in ALL {
            let (default, volumes) = (
                place("/no/default", content),
                [place("/no/volume", content)],
            );
            let said = |named: &str| warnings(&place(named, Nothing), &default, &volumes).concat();
            assert!(said("/no/named").contains("/no/volume"));
            assert_eq!(
                said("/no/named").contains("/no/default"),
                [Ours, Hidden].contains(&content)
            );
        }
        let (default, volumes) = (
            place("/no/default", Nothing),
            [place("/no/volume", Nothing)],
        );
        assert!(warnings(&place("/no/volume/logs", Nothing), &default, &volumes).is_empty());
    }

    #[test]
    fn a_volume_counts_at_a_known_data_directory_and_at_its_usual_parents() {
        let found = |point: &str| {
            let table = format!(
                "1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /v {point} rw - ext4 /dev/sda rw\n"
            );
            mounted_in(&table)
                .pop()
                .map(|place| place.dir.display().to_string())
        };
        for point in ["/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"] {
            assert_eq!(found(point).unwrap(), "/bitnami/kafka/data");
        }
        assert_eq!(found("/var/lib/kafka").unwrap(), "/var/lib/kafka/data");
        for point in ["/tmp", "/var/lib", "/bitnami/kafka/config"] {
            assert_eq!(found(point), None);
        }
    }

    #[test]
    fn the_files_of_a_volume_tell_whose_data_it_holds() {
        for (file, content) in [
            ("data/notes", Nothing),
            ("data/identity", Ours),
            ("data/meta.properties", Kafkas),
            ("meta.properties", Kafkas),
        ] {
            let top = tempfile::tempdir().unwrap();
            let dir = top.path().join("data");
            std::fs::create_dir(&dir).unwrap();
            std::fs::write(top.path().join(file), "").unwrap();
            assert_eq!(
                CandidateDir::below(top.path(), &dir).content,
                content,
                "{file}"
            );
        }
    }

    #[test]
    fn a_second_path_of_a_directory_is_not_another_volume() {
        let top = tempfile::tempdir().unwrap();
        let link = top.path().join("link");
        std::os::unix::fs::symlink(top.path(), &link).unwrap();
        assert!(distinct(&CandidateDir::at(top.path()), vec![CandidateDir::at(&link)]).is_empty());
    }
}
