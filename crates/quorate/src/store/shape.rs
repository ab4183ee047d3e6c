//! Hashes a value as serde sees it, with the types, names and `Some`s that JSON leaves out.
//!
//! Rows need no `PartialEq`, so this is how a value is compared with what its JSON decodes to.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

type Hashed = Result<u64, Error>;

/// The order of elements does not count, because two equal `HashSet`s differ in it. Fails for NaN and infinity.
pub(super) fn hash_of<T: Serialize + ?Sized>(value: &T) -> Hashed {
    value.serialize(Hasher)
}

fn named(name: &str, hash: u64) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), hash)
}

fn combined(first: u64, second: u64) -> u64 {
    xxh3_64_with_seed(&first.to_le_bytes(), second)
}

fn float(kind: &str, value: f64) -> Hashed {
    if !value.is_finite() {
        return Err(Error::custom(format!("JSON has no number {value}")));
    }
    Ok(named(kind, value.to_bits()))
}

struct Hasher;

/// A value with parts, such as a struct or a map.
struct Parts {
    sum: u64,
    /// The hash of the map's last key.
    key: u64,
}

impl Parts {
    fn of(name: &str) -> Result<Self, Error> {
        Ok(Self {
            sum: named(name, 0),
            key: 0,
        })
    }

    fn add(&mut self, label: u64, value: Hashed) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(combined(label, value?));
        Ok(())
    }
}

macro_rules! hash_integers {
    ($($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Hashed {
            Ok(named(stringify!($type), xxh3_64_with_seed(&value.to_le_bytes(), 0)))
        }
    )*};
}

impl Serializer for Hasher {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    hash_integers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
    }

    fn serialize_f32(self, value: f32) -> Hashed {
        float("f32", value.into())
    }

    fn serialize_f64(self, value: f64) -> Hashed {
        float("f64", value)
    }

    fn serialize_bool(self, value: bool) -> Hashed {
        Ok(named("bool", value.into()))
    }

    fn serialize_char(self, value: char) -> Hashed {
        Ok(named("char", value.into()))
    }

    fn serialize_str(self, value: &str) -> Hashed {
        Ok(named("str", named(value, 0)))
    }

    fn serialize_bytes(self, value: &[u8]) -> Hashed {
        Ok(named("bytes", xxh3_64_with_seed(value, 0)))
    }

    fn serialize_none(self) -> Hashed {
        Ok(named("None", 0))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        Ok(named("Some", hash_of(value)?))
    }

    fn serialize_unit(self) -> Hashed {
        Ok(named("()", 0))
    }

    fn serialize_unit_struct(self, name: &str) -> Hashed {
        Ok(named(name, 0))
    }

    fn serialize_unit_variant(self, name: &str, _: u32, variant: &str) -> Hashed {
        Ok(named(name, named(variant, 0)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Hashed {
        Ok(named(name, hash_of(value)?))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Hashed {
        Ok(named(name, named(variant, hash_of(value)?)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Parts::of("[]")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        Parts::of("{}")
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        Parts::of("(,)")
    }

    fn serialize_tuple_struct(self, name: &str, _: usize) -> Result<Parts, Error> {
        Parts::of(name)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Parts, Error> {
        Parts::of(variant)
    }

    fn serialize_struct(self, name: &str, _: usize) -> Result<Parts, Error> {
        Parts::of(name)
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Parts, Error> {
        Parts::of(variant)
    }
}

macro_rules! hash_parts {
    ($($compound:ident: $method:ident($($field:ident)?);)*) => {$(
        impl ser::$compound for Parts {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($field: &str,)? value: &T) -> Result<(), Error> {
                let hash = hash_of(value);
                $(let hash = hash.map(|hash| named($field, hash));)?
                self.add(0, hash)
            }

            fn end(self) -> Hashed {
                Ok(self.sum)
            }
        }
    )*};
}

hash_parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(field);
    SerializeStructVariant: serialize_field(field);
}

impl ser::SerializeMap for Parts {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = hash_of(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, hash_of(value))
    }

    fn end(self) -> Hashed {
        Ok(self.sum)
    }
}
