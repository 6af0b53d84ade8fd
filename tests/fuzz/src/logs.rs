//! Container logs: the text does not depend on how the file is read, and a tail is its last whole records.

#[path = "../../../agent/kubelet-server/src/logs/decoder.rs"]
mod decoder;
#[allow(dead_code, reason = "rotation reads no content")]
#[path = "../../../agent/kubelet-server/src/logs/file.rs"]
mod file;

use decoder::{Decoder, Filter};

fn decode(input: &[u8], filter: Filter, chunk_size: usize) -> Vec<u8> {
    let (mut decoder, mut text) = (Decoder::new(filter), Vec::new());
    input.chunks(chunk_size).for_each(|chunk| decoder.decode(chunk, &mut text));
    text
}

pub(crate) fn check(input: &[u8]) -> bool {
    let since = "2026-01-02T03:04:06Z".parse().ok();
    for filter in [Filter::ALL, Filter { since, timestamps: true, stdout: true, stderr: false }] {
        let text = decode(input, filter, usize::MAX);
        assert_eq!(decode(input, filter, 5), text, "in pieces it reads differently");
        assert!(text.len() <= 2 * input.len());
    }
    let records: Vec<_> =
        input.split_inclusive(|byte| *byte == b'\n').filter(|it| it.ends_with(b"\n")).collect();
    let count = input.len() % 4;
    let tail = file::last_records(&crate::file_with(input), count as u64).expect("a readable file");
    assert_eq!(
        input[tail.start as usize..tail.end as usize],
        records[records.len().saturating_sub(count)..].concat()
    );
    !decode(input, Filter::ALL, usize::MAX).is_empty()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let logs = [
        "2026-01-02T03:04:05.5Z stdout P one \n2026-01-02T03:04:07Z stdout F line\r\n",
        "2026-01-0\0\0\x002026-01-02T05:04:09.123456789+02:00 stderr F \nnot a record\n",
        "2026-01-02T03:04:08-07:00 stdout P:x é\n2026-01-02T03:04:10Z stdout F cut sho",
    ];
    logs.map(Vec::from).into()
}
