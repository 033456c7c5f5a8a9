//! Keeps what glibc's allocator holds back in proportion to the memory.
//!
//! By default it has up to eight heaps for each core of the machine, and each keeps freed blocks of up to 32 MiB. A large batch
//! would then stay in memory once for every thread that has ever opened one, although the budgets count it as gone.

use crate::resources::machine::Machine;

const MIB: u64 = 1 << 20;

/// With this much memory, the allocator keeps its defaults, which are faster with very large requests.
const AMPLE_BYTES: u64 = 4096 * MIB;

/// The number of heaps, and the size from which on a freed block goes back to the system. `None`: the defaults fit.
fn limits(memory_bytes: u64) -> Option<(u16, i32)> {
    let arenas = (memory_bytes / (128 * MIB)).clamp(1, 16) as u16;
    let large_bytes = (memory_bytes / 256).clamp(MIB / 8, 4 * MIB) as i32;
    (memory_bytes < AMPLE_BYTES).then_some((arenas, large_bytes))
}

/// Fits the allocator of this process to its memory, unless the environment tunes it. Call it before any thread starts.
pub fn fit_allocator() {
    let is_tuned = std::env::vars_os().any(|(name, value)| {
        name.to_string_lossy().starts_with("MALLOC_")
            || (name == "GLIBC_TUNABLES" && value.to_string_lossy().contains("glibc.malloc"))
    });
    let limits = limits(Machine::take().memory_bytes).filter(|_| !is_tuned);
    #[cfg(target_env = "gnu")]
    if let Some((arenas, large_bytes)) = limits {
        highwater_storage::io::map::limit_allocator(arenas, large_bytes);
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = limits;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_freed_memory_that_all_heaps_keep_is_at_most_a_sixteenth_of_a_small_container() {
        for memory_bytes in (128..4096).step_by(64).map(|mib| mib * MIB) {
            let (arenas, large_bytes) = limits(memory_bytes).unwrap();
            let kept = u64::from(arenas) * 2 * u64::try_from(large_bytes).unwrap();
            assert!(kept <= memory_bytes / 16, "{memory_bytes}");
        }
        assert_eq!(limits(AMPLE_BYTES), None);
    }
}
