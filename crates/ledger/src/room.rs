//! Room that the ledger holds on its disk, so that it opens and takes writes when others have
//! filled that. It is done without where the file system cannot hold room, as those that copy on
//! write.

use std::{
    fs::{self, File},
    path::Path,
};

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

/// In the ledger's directory. The first file holds the bytes; the others hold inodes.
const RESERVE: [&str; 3] = ["reserve", "reserve.1", "reserve.2"];
/// sled writes a file of its index whenever it opens.
const RESERVE_BYTES: u64 = 4 << 20;
/// The reserve leaves so much of a full disk to other small files.
const LEFT_BYTES: u64 = 128 << 10;
/// Behind the end of sled's file, which grows in segments of 512 KiB.
const AHEAD_BYTES: u64 = 2 << 20;

/// Gives the reserve back, for the opening that follows.
pub(crate) fn release(directory: &Path) {
    RESERVE.iter().for_each(|name| drop(fs::remove_file(directory.join(name))));
}

/// Opens the reserve, which is empty until [`top_up`].
pub(crate) fn reserve(directory: &Path) -> Option<File> {
    let [bytes, ..] = RESERVE.map(|name| File::create(directory.join(name)).ok());
    bytes
}

/// Takes what the reserve lacks, as far as there is room.
pub(crate) fn top_up(reserve: &File) {
    let length = reserve.metadata().map_or(RESERVE_BYTES, |metadata| metadata.len());
    if length < RESERVE_BYTES {
        let free = fstatvfs(reserve).map_or(0, |disk| disk.f_bfree.saturating_mul(disk.f_frsize));
        let wanted = RESERVE_BYTES.min(length + free.saturating_sub(LEFT_BYTES));
        let _ = fallocate(reserve, FallocateFlags::empty(), 0, wanted);
    }
}

/// Allocates the blocks that the next writes to a file will need.
pub(crate) fn allocate_ahead(file: &File) {
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, length + AHEAD_BYTES);
}
