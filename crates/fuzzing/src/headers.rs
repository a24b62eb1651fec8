//! The frames of an HTTP/2 client, through the filter in front of the gRPC server.

use net::grpc::authority::{Filter, Malformed};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The result does not depend on how the bytes are split into packets, and filtering it again changes nothing.
pub fn grpc_headers(data: &[u8]) {
    let input = [PREFACE, data].concat();
    let (output, result) = filter(&input, input.len());
    for packet_bytes in [1, 7] {
        assert_eq!(filter(&input, packet_bytes), (output.clone(), result));
    }
    assert_eq!(filter(&output, output.len()), (output, Ok(())));
}

fn filter(input: &[u8], packet_bytes: usize) -> (Vec<u8>, Result<(), Malformed>) {
    let (mut filter, mut output) = (Filter::default(), Vec::new());
    let result = input.chunks(packet_bytes).try_for_each(|mut packet| {
        while !packet.is_empty() {
            let left = packet.len();
            filter.step(&mut packet, &mut output)?;
            assert!(packet.len() < left, "the filter makes no progress");
        }
        Ok(())
    });
    (output, result)
}
