//! Compressed files under any name.

use std::io::{self, Read, Write};

use super::*;

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn zstd(text: &str) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(text.as_bytes(), ruzstd::encoding::CompressionLevel::Uncompressed)
}

fn text(file: &[u8]) -> io::Result<String> {
    let compression = Compression::of(Path::new("a"), &file[..file.len().min(4)], &Format::lines()).unwrap();
    io::read_to_string(compression.reader(Box::new(io::Cursor::new(file.to_vec()))))
}

#[test]
fn compression_is_recognized_by_content() {
    assert_eq!(text(&[gzip("tea\nj"), gzip(""), gzip("am\n"), vec![0; 512]].concat()).unwrap(), "tea\njam\n");
    let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x".to_vec();
    assert_eq!(text(&[skippable.clone(), zstd("tea\nj"), skippable, zstd("am\n")].concat()).unwrap(), "tea\njam\n");
    assert_eq!(Compression::of(Path::new("a.gz"), b"tea\n", &Format::lines()), None);
    let fixed = Format { framing: Framing::FixedLength(2), ..Format::lines() };
    assert_eq!(Compression::of(Path::new("a"), b"\x1f\x8b", &fixed), None);
    assert_eq!(Compression::of(Path::new("a.GZ"), b"\x1f\x8b", &fixed), Some(Compression::Gzip));
}

#[test]
fn what_cannot_be_decompressed_is_named() {
    let changed: Vec<_> = zstd("tea").iter().map(|byte| if *byte == b't' { b's' } else { *byte }).collect();
    for (file, words) in [(&b"\x28\xb5\x2f\xfd\0\x88"[..], "window exceeds"), (&changed, "checksum")] {
        let error = text(file).unwrap_err();
        assert!(Compression::is_damage(&error) && error.to_string().contains(words), "{error}");
    }
}

#[test]
fn a_cut_file_is_damaged_but_a_failing_disk_is_not() {
    for (compression, file) in [(Compression::Gzip, gzip("tea\n")), (Compression::Zstd, zstd("tea\n"))] {
        for length in 4..file.len() {
            assert!(Compression::is_damage(&text(&file[..length]).unwrap_err()));
            let failing = io::Cursor::new(file[..length].to_vec()).chain(std::fs::File::open(".").unwrap());
            let error = io::read_to_string(compression.reader(Box::new(failing))).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
        }
    }
}
