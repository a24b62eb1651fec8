//! The format that `go tool pprof` reads: `perftools.profiles.Profile`.

use std::collections::BTreeMap;
use std::time::SystemTime;

use prost::Message;

/// Names are indexes into `strings`.
#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(uint64, tag = "9")]
    time_ns: u64,
    #[prost(uint64, tag = "10")]
    duration_ns: u64,
    #[prost(uint64, repeated, tag = "13")]
    comments: Vec<u64>,
}

#[derive(Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_ids: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    values: Vec<u64>,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "5")]
    file: u64,
    /// Keeps tools from looking for the binary.
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
}

const MAPPING: u64 = 1;

impl Profile {
    fn add_string(&mut self, text: &str) -> u64 {
        self.strings.push(text.to_owned());
        self.strings.len() as u64 - 1
    }

    /// Adds a function and its only location. Both get the returned id.
    fn add_frame(&mut self, name: &str) -> u64 {
        let (id, name) = (self.functions.len() as u64 + 1, self.add_string(name));
        self.functions.push(Function { id, name });
        self.locations.push(Location { id, mapping_id: MAPPING, lines: vec![Line { function_id: id }] });
        id
    }
}

impl super::Profile {
    /// The profile in pprof's format, not compressed.
    #[must_use]
    pub fn protobuf(&self) -> Vec<u8> {
        let started = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(self.duration);
        let (time_ns, duration_ns) = (started.as_nanos() as u64, self.duration.as_nanos() as u64);
        // The format requires the first string to be empty.
        let mut out = Profile { strings: vec![String::new()], time_ns, duration_ns, ..Profile::default() };
        let [kind, unit, comment, file] =
            [self.measure.0, self.measure.1, self.comment, "curule"].map(|text| out.add_string(text));
        out.sample_types.push(ValueType { kind, unit });
        out.comments.push(comment);
        out.mappings.push(Mapping { id: MAPPING, file, has_functions: true });
        let mut frames = BTreeMap::new();
        for sample in &self.samples {
            let ids = sample.stack.iter().map(|name| *frames.entry(name).or_insert_with(|| out.add_frame(name)));
            let sample = Sample { location_ids: ids.collect(), values: vec![sample.value] };
            out.samples.push(sample);
        }
        out.encode_to_vec()
    }
}
