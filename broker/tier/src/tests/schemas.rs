//! Copies of the schema registry.

use highwater_protocol::ids::ClusterId;

use crate::schemas::{add, list, read};
use crate::testing::{Memory, run};

const OWN: ClusterId = ClusterId::from_bytes([1; 16]);
const FORMER: ClusterId = ClusterId::from_bytes([2; 16]);

#[test]
fn a_cluster_prunes_only_its_own_registry_snapshots_and_keeps_the_newest_three() {
    let host = Memory::default();
    run(add(&host, FORMER, 0, "former".into())).unwrap();
    for nonce in (1..=12).rev() {
        run(add(&host, OWN, nonce, "own".into())).unwrap();
    }
    host.world().is_foreign = true;
    run(add(&host, OWN, 0, "late".into())).unwrap_err();
    let kept = run(list(&host, OWN)).unwrap();
    assert!(kept.iter().map(|one| one.0.nonce).eq([1, 2, 3]));
    assert_eq!(run(read(&host, FORMER)).unwrap().0.unwrap(), "former");
    assert_eq!(run(crate::catalog::list(&host)).unwrap(), []);
}

#[test]
fn an_older_schema_registry_snapshot_is_loaded_if_the_newest_is_corrupt() {
    let host = Memory::default();
    run(add(&host, OWN, 1, "old".into())).unwrap();
    run(add(&host, OWN, 2, "new".into())).unwrap();
    let (_, name, size) = run(list(&host, OWN)).unwrap().remove(0);
    for position in 0..size as usize {
        assert_eq!(run(read(&host, OWN)), Ok((Some("new".into()), Vec::new())));
        host.damage(&name, position);
        let (found, warnings) = run(read(&host, OWN)).unwrap();
        assert_eq!(found.unwrap(), "old");
        assert!(warnings[0].contains(&name));
        host.damage(&name, position);
    }
    host.world().is_down = true;
    run(read(&host, OWN)).unwrap_err();
}
