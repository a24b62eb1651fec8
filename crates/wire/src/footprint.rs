//! Estimates the memory of a value by serializing it, so that no field can be forgotten.
//!
//! Not counted: fields that are never serialized. A value that is shared counts in full.

use std::fmt;

use serde::ser::{self, Serialize};

/// The estimated cost of one element of a list, or of a key or a value of a map, without its text.
const SLOT_BYTES: usize = 40;

/// The size of the value and of everything that it points to.
pub fn of<T: Serialize>(value: &T) -> usize {
    let mut sum = Sum(size_of::<T>());
    // If a value cannot be serialized, the part before the error is still an estimate.
    let _ = value.serialize(&mut sum);
    sum.0
}

struct Sum(usize);

type Counted = Result<(), Unserializable>;

impl Sum {
    fn add(&mut self, bytes: usize) -> Counted {
        self.0 += bytes;
        Ok(())
    }

    fn add_slot<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        self.0 += SLOT_BYTES.max(size_of_val(value));
        value.serialize(self)
    }
}

#[derive(Debug)]
struct Unserializable;

impl fmt::Display for Unserializable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value cannot be serialized")
    }
}

impl std::error::Error for Unserializable {}

impl ser::Error for Unserializable {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Unserializable
    }
}

impl ser::Serializer for &mut Sum {
    type Ok = ();
    type Error = Unserializable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeTupleStruct = ser::Impossible<(), Unserializable>;
    type SerializeTupleVariant = ser::Impossible<(), Unserializable>;
    type SerializeStructVariant = ser::Impossible<(), Unserializable>;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_str(self, text: &str) -> Counted {
        self.add(text.len())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Counted {
        self.add(bytes.len())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Counted {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Counted {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, _: &str, value: &T) -> Counted {
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Unserializable> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Unserializable> {
        Ok(self)
    }

    /// A map allocates room for several entries with its first one.
    fn serialize_map(self, len: Option<usize>) -> Result<Self, Unserializable> {
        self.0 += if len == Some(0) { 0 } else { 12 * SLOT_BYTES };
        Ok(self)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, Unserializable> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self::SerializeTupleStruct, Unserializable> {
        Err(Unserializable)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Unserializable> {
        Err(Unserializable)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Unserializable> {
        Err(Unserializable)
    }

    fn serialize_bool(self, _: bool) -> Counted {
        Ok(())
    }

    fn serialize_i8(self, _: i8) -> Counted {
        Ok(())
    }

    fn serialize_i16(self, _: i16) -> Counted {
        Ok(())
    }

    fn serialize_i32(self, _: i32) -> Counted {
        Ok(())
    }

    fn serialize_i64(self, _: i64) -> Counted {
        Ok(())
    }

    fn serialize_u8(self, _: u8) -> Counted {
        Ok(())
    }

    fn serialize_u16(self, _: u16) -> Counted {
        Ok(())
    }

    fn serialize_u32(self, _: u32) -> Counted {
        Ok(())
    }

    fn serialize_u64(self, _: u64) -> Counted {
        Ok(())
    }

    fn serialize_f32(self, _: f32) -> Counted {
        Ok(())
    }

    fn serialize_f64(self, _: f64) -> Counted {
        Ok(())
    }

    fn serialize_char(self, _: char) -> Counted {
        Ok(())
    }

    fn serialize_none(self) -> Counted {
        Ok(())
    }

    fn serialize_unit(self) -> Counted {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &str) -> Counted {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &str, _: u32, _: &str) -> Counted {
        Ok(())
    }
}

impl ser::SerializeSeq for &mut Sum {
    type Ok = ();
    type Error = Unserializable;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        self.add_slot(value)
    }

    fn end(self) -> Counted {
        Ok(())
    }
}

impl ser::SerializeTuple for &mut Sum {
    type Ok = ();
    type Error = Unserializable;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        value.serialize(&mut **self)
    }

    fn end(self) -> Counted {
        Ok(())
    }
}

impl ser::SerializeMap for &mut Sum {
    type Ok = ();
    type Error = Unserializable;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        self.add_slot(value)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        self.add_slot(value)
    }

    fn end(self) -> Counted {
        Ok(())
    }
}

impl ser::SerializeStruct for &mut Sum {
    type Ok = ();
    type Error = Unserializable;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &str, value: &T) -> Counted {
        value.serialize(&mut **self)
    }

    fn end(self) -> Counted {
        Ok(())
    }
}
