//! Writes MessagePack with field names, byte for byte as `rmp_serde::encode::write_named` does.
//! Integers of 128 bits are refused, as the reader refuses them.
//!
//! That one is generic over its writer, and each write can fail: both are compiled into every field
//! of the model's hundreds of types. Here a field is two calls of functions that are compiled once
//! and cannot fail. The format itself is still written by `rmp`.

use std::fmt::Display;

use rmp::encode as wire;
use serde::{
    Serialize, Serializer,
    ser::{
        SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
        SerializeTupleStruct, SerializeTupleVariant,
    },
};

/// What a type says against its own value, such as a path that is not UTF-8.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(Box<str>);

impl serde::ser::Error for Error {
    #[cold]
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

/// The bytes so far.
pub(super) struct Encoder(pub wire::ByteBuf);

/// Messages and snapshots are bounded far below 4 GiB.
fn length(length: usize) -> u32 {
    u32::try_from(length).expect("MessagePack counts in 32 bits")
}

// Writing into a `ByteBuf` cannot fail.
impl Encoder {
    #[inline(never)]
    fn text(&mut self, text: &str) {
        let _ = wire::write_str(&mut self.0, text);
    }

    #[inline(never)]
    fn list(&mut self, entries: usize) {
        let _ = wire::write_array_len(&mut self.0, length(entries));
    }

    #[inline(never)]
    fn map(&mut self, entries: usize) {
        let _ = wire::write_map_len(&mut self.0, length(entries));
    }

    /// A variant with contents is a map of one entry, from its name to them.
    #[inline(never)]
    fn variant(&mut self, name: &str) {
        self.map(1);
        self.text(name);
    }

    #[inline(never)]
    fn entries(&mut self, head: Head, count: Option<usize>) -> Entries<'_> {
        if let Some(count) = count {
            head(self, count);
        }
        let late = count.is_none().then_some((head, self.0.as_slice().len()));
        Entries { encoder: self, count: 0, late }
    }
}

/// Methods that write one kind of value, each as the widest type of that kind.
macro_rules! values {
    ($($name:ident($type:ty) $write:ident;)*) => {$(
        #[inline(never)]
        fn $name(self, value: $type) -> Result<(), Error> {
            let _ = wire::$write(&mut self.0, value.into());
            Ok(())
        }
    )*};
}

impl<'a> Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Entries<'a>;
    type SerializeMap = Entries<'a>;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn is_human_readable(&self) -> bool {
        false
    }

    values! {
        serialize_bool(bool) write_bool; serialize_bytes(&[u8]) write_bin; serialize_str(&str) write_str;
        serialize_f32(f32) write_f32; serialize_f64(f64) write_f64;
        serialize_i8(i8) write_sint; serialize_i16(i16) write_sint;
        serialize_i32(i32) write_sint; serialize_i64(i64) write_sint;
        serialize_u8(u8) write_uint; serialize_u16(u16) write_uint;
        serialize_u32(u32) write_uint; serialize_u64(u64) write_uint;
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    #[inline(never)]
    fn serialize_unit(self) -> Result<(), Error> {
        let _ = wire::write_nil(&mut self.0);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_tuple(0).map(drop)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Result<(), Error> {
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(name);
        value.serialize(self)
    }

    fn serialize_seq(self, count: Option<usize>) -> Result<Entries<'a>, Error> {
        Ok(self.entries(Encoder::list, count))
    }

    fn serialize_map(self, count: Option<usize>) -> Result<Entries<'a>, Error> {
        Ok(self.entries(Encoder::map, count))
    }

    fn serialize_tuple(self, count: usize) -> Result<Self, Error> {
        self.list(count);
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, count: usize) -> Result<Self, Error> {
        self.serialize_tuple(count)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        count: usize,
    ) -> Result<Self, Error> {
        self.variant(name);
        self.serialize_tuple(count)
    }

    fn serialize_struct(self, _: &'static str, count: usize) -> Result<Self, Error> {
        self.map(count);
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        count: usize,
    ) -> Result<Self, Error> {
        self.variant(name);
        self.serialize_struct(name, count)
    }
}

/// What has as many parts as its type says, each with its name or without.
macro_rules! fixed {
    ($($kind:ident $method:ident($($name:ident)?);)*) => {$(
        impl $kind for &mut Encoder {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($name: &'static str,)?
                value: &T,
            ) -> Result<(), Error> {
                $(self.text($name);)?
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

fixed! {
    SerializeTuple serialize_element();
    SerializeTupleStruct serialize_field();
    SerializeTupleVariant serialize_field();
    SerializeStruct serialize_field(name);
    SerializeStructVariant serialize_field(name);
}

/// A list or map that is being written.
pub(super) struct Entries<'a> {
    encoder: &'a mut Encoder,
    count: usize,
    /// Of one that did not know its length: what writes its head, and where that belongs.
    late: Option<(Head, usize)>,
}

type Head = fn(&mut Encoder, usize);

impl Entries<'_> {
    #[inline(never)]
    fn finish(self) -> Result<(), Error> {
        if let Some((head, start)) = self.late {
            let end = self.encoder.0.as_slice().len();
            head(self.encoder, self.count);
            self.encoder.0.as_mut_vec()[start..].rotate_left(end - start);
        }
        Ok(())
    }
}

impl SerializeSeq for Entries<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.count += 1;
        value.serialize(&mut *self.encoder)
    }

    fn end(self) -> Result<(), Error> {
        self.finish()
    }
}

impl SerializeMap for Entries<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.serialize_element(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut *self.encoder)
    }

    fn end(self) -> Result<(), Error> {
        self.finish()
    }
}
