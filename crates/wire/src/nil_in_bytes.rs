//! For `#[serde(serialize_with = "wire::nil_in_bytes::serialize")]` on a list: an empty list is nil in msgpack and `[]`
//! in JSON.
//!
//! Compat: Consul's agents compare their records with those of the servers. To them nil and an empty list
//! differ, and a list that was never set is nil, although JSON shows it as empty.

use serde::{Serialize, Serializer};

pub fn serialize<T: Serialize, S: Serializer>(list: &Vec<T>, serializer: S) -> Result<S::Ok, S::Error> {
    if list.is_empty() && !serializer.is_human_readable() {
        serializer.serialize_unit()
    } else {
        list.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use crate::{json, msgpack};

    #[derive(Serialize)]
    struct Holder {
        #[serde(serialize_with = "crate::nil_in_bytes::serialize")]
        list: Vec<String>,
    }

    #[test]
    fn the_formats_differ_when_it_is_empty() {
        let empty = Holder { list: Vec::new() };
        assert_eq!(json::to_string(&empty).unwrap(), r#"{"list":[]}"#);
        assert_eq!(msgpack::to_vec(&empty).unwrap(), b"\x81\xa4list\xc0");
        let full = Holder { list: vec!["a".to_owned()] };
        assert_eq!(msgpack::to_vec(&full).unwrap(), b"\x81\xa4list\x91\xa1a");
    }
}
