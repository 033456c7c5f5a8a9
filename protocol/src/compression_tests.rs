//! Tests of the codecs.

use proptest::prelude::*;

use super::*;

/// Something between noise and zeros.
fn sample(length: usize) -> Vec<u8> {
    let byte = |at: usize| match at % 10 {
        0..7 => b'x',
        _ => (at * at / 7) as u8,
    };
    (0..length).map(byte).collect()
}

/// The codecs that compress.
fn real_codecs() -> impl Iterator<Item = &'static Compression> {
    let all = Compression::ALL.iter();
    all.filter(|codec| **codec != Compression::None)
}

#[test]
fn names_and_codes_round_trip() {
    for codec in Compression::ALL {
        assert_eq!(Compression::from_code(codec.code()), Some(*codec));
        assert_eq!(codec.to_string().parse(), Ok(*codec));
    }
    assert_eq!(Compression::from_code(5), None);
    let error = "LZ4".parse::<Compression>().unwrap_err();
    let expected = "\"LZ4\" is no compression codec";
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn every_codec_round_trips_and_enforces_the_exact_size_limit() {
    for codec in Compression::ALL {
        for length in [0, 1, 100, 65_535, 65_536, 65_537, 1_000_000] {
            let plain = sample(length);
            let packed = compress(*codec, &plain);
            let back = decompress(*codec, &packed, length).unwrap();
            assert_eq!(back, plain, "{codec} {length}");
            if length > 0 {
                let error = decompress(*codec, &packed, length - 1).unwrap_err();
                let is_too_large = matches!(error, CompressionError::TooLarge { .. });
                assert!(is_too_large, "{codec}: {error}");
            }
        }
    }
}

#[test]
fn every_codec_round_trips_at_any_compression_level() {
    let plain = sample(10_000);
    for codec in Compression::ALL {
        for level in [i32::MIN, -7, -1, 0, 1, 3, 9, 19, i32::MAX] {
            let mut packed = b"kept".to_vec();
            compress_into(*codec, Some(level), &plain, &mut packed);
            let packed = packed.strip_prefix(b"kept").unwrap();
            let back = decompress(*codec, packed, plain.len()).unwrap();
            assert_eq!(back, plain, "{codec} {level}");
        }
    }
}

#[test]
fn decompression_bombs_fail_at_the_size_limit() {
    let plain = vec![0; 16 << 20];
    for codec in real_codecs() {
        let bomb = compress(*codec, &plain);
        let bytes = bomb.len();
        assert!(bytes < plain.len() / 15, "{codec} makes {bytes} bytes");
        let error = decompress(*codec, &bomb, 1 << 20).unwrap_err();
        assert!(
            matches!(error, CompressionError::TooLarge { bytes_max, .. } if bytes_max == 1 << 20)
        );
    }
}

#[test]
fn snappy_decompresses_raw_blocks_and_concatenated_streams() {
    let plain = sample(200_000);
    let raw = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
    let back = decompress(Compression::Snappy, &raw, plain.len()).unwrap();
    assert_eq!(back, plain);

    let mut joined = compress(Compression::Snappy, &plain);
    joined.extend(compress(Compression::Snappy, b"and more"));
    let both = [&plain[..], b"and more"].concat();
    let back = decompress(Compression::Snappy, &joined, both.len()).unwrap();
    assert_eq!(back, both);
}

#[test]
fn a_snappy_block_that_declares_an_impossible_length_is_refused_as_corrupt() {
    // A block of five bytes that claims to be 4 GiB minus one.
    let block = [0xff, 0xff, 0xff, 0xff, 0x0f];
    let error = decompress(Compression::Snappy, &block, usize::MAX).unwrap_err();
    assert!(matches!(error, CompressionError::Corrupt { .. }));
}

#[test]
fn concatenated_gzip_lz4_and_zstd_streams_are_fully_decompressed() {
    for codec in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let mut joined = compress(codec, b"one ");
        joined.extend(compress(codec, b"two"));
        let back = decompress(codec, &joined, 100).unwrap();
        assert_eq!(back, &b"one two"[..], "{codec}");
    }
}

#[test]
fn decompressing_truncated_or_invalid_data_fails() {
    for codec in real_codecs() {
        let packed = compress(*codec, &sample(10_000));
        for end in [1, packed.len() / 2, packed.len() - 4, packed.len() - 1] {
            let result = decompress(*codec, &packed[..end], 1 << 20);
            let is_corrupt = matches!(result, Err(CompressionError::Corrupt { .. }));
            assert!(is_corrupt, "{codec} cut to {end} bytes");
        }
        let error = decompress(*codec, b"\xffthis is no compressed data", 1 << 20).unwrap_err();
        let expected = format!("the {codec} data is damaged");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}

/// All that the frame format allows and the encoder of lz4_flex can write.
#[test]
fn every_kind_of_lz4_frame_is_read() {
    use lz4_flex::frame::BlockSize::{Max1MB, Max4MB, Max64KB, Max256KB};
    use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
    let plain = sample(700_000);
    for size in [Max64KB, Max256KB, Max1MB, Max4MB] {
        for mode in [BlockMode::Independent, BlockMode::Linked] {
            for checksums in [false, true] {
                let info = FrameInfo::new()
                    .block_size(size)
                    .block_mode(mode)
                    .block_checksums(checksums)
                    .content_checksum(checksums)
                    .content_size(checksums.then_some(plain.len() as u64));
                let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
                encoder.write_all(&plain).unwrap();
                let mut packed = encoder.finish().unwrap();
                let back = decompress(Compression::Lz4, &packed, plain.len()).unwrap();
                assert_eq!(back, plain, "{size:?} {mode:?} {checksums}");
                if checksums {
                    let at = packed.len() / 2;
                    packed[at] ^= 1;
                    let result = decompress(Compression::Lz4, &packed, plain.len());
                    assert!(matches!(result, Err(CompressionError::Corrupt { .. })));
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_round_trip_with_every_codec(plain in proptest::collection::vec(any::<u8>(), 0..2000), repeat in 1_usize..5) {
        let plain = plain.repeat(repeat);
        for codec in Compression::ALL {
            let packed = compress(*codec, &plain);
            prop_assert_eq!(&decompress(*codec, &packed, plain.len()).unwrap()[..], &plain[..]);
        }
    }

    #[test]
    fn decompressing_arbitrary_bytes_never_panics(
        code in 0_u8..5,
        garbage in proptest::collection::vec(any::<u8>(), 0..300),
        at in any::<proptest::sample::Index>(),
    ) {
        let codec = Compression::from_code(code).unwrap();
        let _ = decompress(codec, &garbage, 1 << 20);
        let mut packed = compress(codec, &sample(3000));
        let at = at.index(packed.len());
        packed.splice(at.., garbage);
        let plain = decompress(codec, &packed, 1 << 20);
        prop_assert!(plain.is_err() || plain.unwrap().len() <= 1 << 20);
    }
}
