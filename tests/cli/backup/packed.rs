//! Backups that are gzipped, or that other programs have packed.

use std::fs;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Runs the system's `tar`.
fn pack(dir: &Path, line: &str) {
    let mut tar = Command::new("tar");
    let status = tar.args(line.split(' ')).current_dir(dir).status();
    assert!(status.unwrap().success(), "tar {line}");
}

#[test]
fn a_backup_can_be_read_from_gzipped_and_repacked_tar_archives() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create t -p 1");
    sh.feed("produce t", "hello\n");
    gzipped_tars_are_written_and_read(sh, dir.path());
    folders_are_found_in_any_tar(sh, dir.path());
    manifests_are_text_with_a_limit(sh, dir.path());
}

fn gzipped_tars_are_written_and_read(sh: Shell<'_>, dir: &Path) {
    sh.ok("backup create b.tgz");
    let created = sh.json("backup create b.tar.gz -o json");
    for name in ["b.tgz", "b.tar.gz"] {
        pack(dir, &format!("-tzf {name} manifest.sha256"));
    }
    sh.refuses("backup create b.tar.gz", 1, "replaces nothing");
    assert_eq!(sh.json("backup show b.tar.gz -o json"), created);
    let packed = fs::read(dir.join("b.tar.gz")).unwrap();
    sh.feed("backup restore - --as copy", &packed);
    assert_eq!(sh.values("copy"), "0:hello,");

    // Several members, as bgzip writes them, and the padding of BSD tar.
    sh.ok("backup create plain.tar --topic t");
    let plain = fs::read(dir.join("plain.tar")).unwrap();
    let members = [gzip(&plain[..700]), gzip(&plain[700..]), vec![0; 999]];
    sh.feed("backup verify -", members.concat());

    let mut flipped = packed.clone();
    flipped[packed.len() - 6] ^= 1;
    for (bytes, status, words) in [
        (&packed[..packed.len() - 4], 2, "gzip stream is cut off"),
        (&flipped[..], 2, "is damaged: gzip"),
        (&gzip(&[7; 2000])[..], 2, "not a valid tar"),
        (&b"PK\x03\x04 and more"[..], 1, "hint: unzip it"),
        (&b"\x28\xb5\x2f\xfd and more"[..], 1, "zstd -dc FILE |"),
    ] {
        let run = sh.run_with("backup verify -", bytes);
        run.fails_with(status, words);
    }
    sh.refuses("backup create b.tar.zst", 64, "| zstd > FILE");
    assert!(!dir.join("b.tar.zst").exists());
}

fn folders_are_found_in_any_tar(sh: Shell<'_>, dir: &Path) {
    let created = sh.json("backup create b --topic t -o json");
    // What macOS adds.
    for name in ["._manifest.json", "data/0/0/._00000000000000000000.log"] {
        fs::write(dir.join("b").join(name), "attributes").unwrap();
    }
    let long = "n".repeat(200);
    for arguments in [
        "b".to_owned(),
        "-z ./b".to_owned(),
        "-C b .".to_owned(),
        "-C b manifest.sha256 manifest.json data".to_owned(),
        format!("--format=gnu --transform=s,^,{long}/, b"),
        format!("--format=pax --transform=s,^,{long}/, b"),
    ] {
        pack(dir, &format!("-cf packed {arguments}"));
        let verified = sh.json("backup verify packed -o json");
        assert_eq!(verified, created, "{arguments}");
    }
    sh.ok("backup restore packed --as unpacked");
    assert_eq!(sh.values("unpacked"), "0:hello,");

    // A directory may have such a name.
    sh.ok("backup create old.tar.gz/");
    assert!(dir.join("old.tar.gz").is_dir());
    sh.ok("backup verify old.tar.gz");
    pack(dir, "-cf two.tar b old.tar.gz");
    sh.refuses("backup show two.tar", 1, "such as b and old.tar.gz");
}

fn manifests_are_text_with_a_limit(sh: Shell<'_>, dir: &Path) {
    let created = sh.json("backup create text -o json");
    for name in ["text/manifest.json", "text/manifest.sha256"] {
        let text = fs::read_to_string(dir.join(name)).unwrap();
        let saved = format!("\u{feff}{}\r\n", text.trim_end().replace('\n', "\r\n"));
        fs::write(dir.join(name), saved).unwrap();
    }
    assert_eq!(sh.json("backup verify text -o json"), created);
    let manifest = fs::File::create(dir.join("text/manifest.json")).unwrap();
    for (bytes, words) in [(1 << 30, "does not match"), (2 << 30, "has more than")] {
        manifest.set_len(bytes).unwrap();
        sh.refuses("backup verify text", 2, words);
    }
}
