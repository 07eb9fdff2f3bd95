//! What the two nodes say in a pass. The receiver sends the index of the pass before, or an empty
//! one; the sender answers with the [`Item`]s of the volume's directory and the new index.

use std::{
    collections::BTreeMap,
    fs::{File, Metadata, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use rustix::{
    fs::{Timespec, Timestamps, XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr, futimens},
    io::Errno,
};
use serde::{Deserialize, Serialize};

/// Bytes of a block. The index has 18 bytes for each: 70 kB for a gigabyte.
pub const BLOCK: usize = 256 << 10;
/// Directories within each other at most; each costs a descriptor and some stack.
pub const MAX_DEPTH: usize = 256;
/// Bytes of an index at most: some ten million files, or 15 TB.
pub const MAX_INDEX: u64 = 1 << 30;
/// Bytes of an encoded [`Item`] at most.
const MAX_ITEM: u64 = 4 * BLOCK as u64;
/// Extended attributes that belong to the data. Others, such as SELinux labels, are the node's.
const EXTENDED: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security.capability"];

/// A piece of a directory tree, depth first.
#[derive(Debug, Serialize, Deserialize)]
pub enum Item {
    /// A name in the present directory.
    Entry(Bytes, Kind),
    /// Bytes of the present file, from an offset.
    Block(u64, Bytes),
    /// The end of the present file or directory.
    End(Attributes),
}

/// What a name stands for.
#[derive(Debug, Serialize, Deserialize)]
pub enum Kind {
    /// Its entries follow, then its end.
    Directory,
    /// `linked`: it has other names, and the next number for [`Kind::Link`].
    File {
        contents: Contents,
        linked: bool,
    },
    /// Another name of the linked file with this number.
    Link(usize),
    Symlink(Bytes, Attributes),
    Fifo(Attributes),
}

/// How a file stands to the receiver's copy of it. Blocks and an end follow, unless it is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    New,
    Changed,
    Same,
}

/// What an inode says of a file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub size: u64,
    /// The disk has room reserved for all of it, also for its zeros.
    pub allocated: bool,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    extended: BTreeMap<Bytes, Bytes>,
}

impl Attributes {
    /// Without the extended ones, which take an open file.
    pub fn basic(found: &Metadata) -> Self {
        Self {
            size: found.size(),
            allocated: found.blocks() * 512 >= found.size(),
            uid: found.uid(),
            gid: found.gid(),
            mode: found.mode() & 0o7777,
            modified: (found.mtime(), found.mtime_nsec()),
            extended: BTreeMap::new(),
        }
    }

    pub fn of(file: &File) -> io::Result<Self> {
        let mut all = Self::basic(&file.metadata()?);
        for name in extended_names(file)? {
            let value = answer(|room| fgetxattr(file, &*name, room))?;
            all.extended.insert(name, value.into());
        }
        Ok(all)
    }

    /// Sets all but the size. The owner comes first: its change clears set-uid bits.
    pub fn set_on(&self, file: &File) -> io::Result<()> {
        fchown(file, Some(self.uid), Some(self.gid))?;
        for name in extended_names(file)?.iter().filter(|name| !self.extended.contains_key(*name)) {
            fremovexattr(file, &**name)?;
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_copied(name)) {
            fsetxattr(file, &**name, value, XattrFlags::empty())?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        Ok(futimens(file, &self.times())?)
    }

    pub fn times(&self) -> Timestamps {
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        Timestamps { last_access: time, last_modification: time }
    }
}

fn is_copied(name: &[u8]) -> bool {
    EXTENDED.iter().any(|kind| name.starts_with(kind))
}

fn extended_names(file: &File) -> io::Result<Vec<Bytes>> {
    let names = answer(|room| flistxattr(file, room))?;
    Ok(names.split(|byte| *byte == 0).filter(|name| is_copied(name)).map(Bytes::copy_from_slice).collect())
}

/// What a call about extended attributes writes into its buffer; empty where there are none.
fn answer(call: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> io::Result<Vec<u8>> {
    // Linux has no longer list or value.
    let mut room = vec![0; 64 << 10];
    match call(&mut room) {
        Err(Errno::NOTSUP | Errno::NODATA) => Ok(Vec::new()),
        size => Ok(room[..size?].to_vec()),
    }
}

impl Item {
    pub fn write(&self, to: &mut dyn Write) -> Result<()> {
        write_message(to, &rmp_serde::to_vec(self)?)
    }

    pub fn read(from: &mut dyn Read) -> Result<Self> {
        Ok(rmp_serde::from_slice(&read_message(from, MAX_ITEM)?)?)
    }
}

/// Writes bytes behind their number.
pub fn write_message(to: &mut dyn Write, bytes: &[u8]) -> Result<()> {
    to.write_all(&(bytes.len() as u64).to_le_bytes())?;
    Ok(to.write_all(bytes)?)
}

pub fn read_message(from: &mut dyn Read, most: u64) -> Result<Vec<u8>> {
    let mut size = [0; 8];
    from.read_exact(&mut size)?;
    let size = u64::from_le_bytes(size);
    ensure!(size <= most, "the other node sends a message of {size} bytes; the limit is {most}");
    let mut bytes = vec![0; usize::try_from(size)?];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
