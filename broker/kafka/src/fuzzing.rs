//! What must hold of any bytes whatever: the bodies of the fuzz targets. They take hostile bytes, and panic only on a bug. The
//! crate `fuzz` wraps them for cargo-fuzz; a test here runs them over random messages and mutations of these, without
//! nightly tools.

use std::fmt::Debug;

use bytes::Bytes;

use crate::api::{
    ApiKey, Request, RequestStart, encode_request, read_body, read_client, read_start,
};
use crate::codec::Reader;
use crate::messages::*;

/// A target: its name, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// Every target of this crate.
pub const TARGETS: &[Target] = &[("kafka_request", kafka_request)];

const ELEMENTS_MAX: usize = 100_000;

/// The frame of a client's request, without its length. What was written once is the same when it is read and written again;
/// before that, a field may be null in a version that does not know it as null.
///
/// # Panics
/// On a bug.
pub fn kafka_request(data: &[u8]) {
    let Some((start, body, api)) = read(Bytes::copy_from_slice(data)) else {
        return;
    };
    macro_rules! check_each {
        ($( $name:ident $module:ident $request:ident $response:ident; )+) => {
            match api { $( ApiKey::$name => check::<$module::$request>(start, body), )+ }
        };
    }
    for_each_kafka_api!(check_each);
}

fn read(frame: Bytes) -> Option<(RequestStart, Reader, ApiKey)> {
    let (start, rest) = read_start(frame).ok()?;
    let api = ApiKey::from_number(start.api)?;
    if !api.versions().contains(&start.version) {
        return None;
    }
    let (_, body) = read_client(api, start.version, rest, ELEMENTS_MAX).ok()?;
    Some((start, body, api))
}

fn check<R: Request + PartialEq + Debug>(start: RequestStart, body: Reader) {
    let Ok(request) = read_body::<R>(body) else {
        return;
    };
    let written = |request: &R| {
        let frame = encode_request(request, start.version, start.correlation_id, "").concat();
        let (again, body, _) = read(Bytes::from(frame).slice(4..)).expect("it was written here");
        assert_eq!(again, start);
        read_body::<R>(body).expect("it was written here")
    };
    let once = written(&request);
    assert_eq!(written(&once), once);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{Sample, Source};

    const MUTATIONS: u64 = 30;

    /// The input as it is, and with up to four damaged bytes, or cut off.
    fn run(target: fn(&[u8]), input: &[u8], source: &mut Source) {
        target(input);
        for _ in 0..MUTATIONS {
            let mut input = input.to_vec();
            for _ in 0..=source.next() % 4 {
                let at = source.next() as usize % input.len();
                input[at] =
                    [0, 1, 0x7f, 0x80, 0xff, source.next() as u8][source.next() as usize % 6];
            }
            if source.next().is_multiple_of(4) {
                input.truncate(source.next() as usize % input.len());
            }
            target(&input);
        }
    }

    #[test]
    fn fuzz_targets_pass_on_valid_and_mutated_messages() {
        macro_rules! run_each {
            ($( $name:ident $module:ident $request:ident $response:ident; )+) => {$(
                for version in ApiKey::$name.versions() {
                    for seed in 0..20 {
                        let mut source = Source::new(seed, version);
                        let request = $module::$request::sample(&mut source);
                        let frame = encode_request(&request, version, 1, "test").concat();
                        run(kafka_request, &frame[4..], &mut source);
                    }
                }
            )+};
        }
        for_each_kafka_api!(run_each);
    }

    #[test]
    fn every_fuzz_target_has_a_manifest_entry_and_a_wrapper() {
        let fuzz = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
        let manifest = std::fs::read_to_string(fuzz.join("Cargo.toml")).unwrap();
        for (name, _) in TARGETS {
            assert!(
                manifest.contains(&format!("\nname = \"{name}\"\n")),
                "{name}"
            );
            let wrapper = fuzz.join("fuzz_targets").join(format!("{name}.rs"));
            let wrapper = std::fs::read_to_string(wrapper).unwrap();
            assert!(
                wrapper.contains(&format!("fuzzing::{name}(data)")),
                "{name}"
            );
        }
    }
}
