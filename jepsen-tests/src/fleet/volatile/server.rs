//! The connection to the kernel: the mount, and the loop that serves FUSE requests.

use std::ffi::{CString, OsString};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};

use super::volume::Volume;
use super::wire::{Attributes, FuseOp, FuseReply, Request, WRITE_MAX, error_reply, parse};

/// The largest request: a write with its header.
const REQUEST_MAX: usize = WRITE_MAX as usize + 4_096;
/// The number of free blocks to report while the disk is not full.
const FREE_BLOCKS: u64 = 1 << 23;

/// Mounts the file system on a directory. The returned file delivers the kernel's requests.
pub(super) fn attach(mount_point: &Path) -> Result<File> {
    let device = File::options()
        .read(true)
        .write(true)
        .open("/dev/fuse")
        .context("cannot open /dev/fuse")?;
    let descriptor = device.as_raw_fd();
    let options = format!("fd={descriptor},rootmode=40000,user_id=0,group_id=0,allow_other");
    let options = CString::new(options).context("mount options contain a NUL byte")?;
    mount(
        "covey-jepsen",
        mount_point,
        "fuse.volatile",
        MountFlags::NODEV,
        options.as_c_str(),
    )?;
    Ok(device)
}

/// Serves requests until the file system is unmounted.
pub(super) fn serve(mut device: &File, volume: &Mutex<Volume>) {
    let mut buffer = vec![0; REQUEST_MAX];
    loop {
        let read = match device.read(&mut buffer) {
            Ok(read) => read,
            // The read was interrupted, or the kernel withdrew the request.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::NOENT)) => {
                continue;
            }
            Err(_) => return,
        };
        let Some(request) = parse(&buffer[..read]) else {
            continue;
        };
        let unique = request.unique;
        let reply = match request.operation {
            FuseOp::Sync => Some(sync(volume, request.node).map(|()| FuseReply::default())),
            _ => handle_request(&mut volume.lock(), request),
        };
        let bytes = match reply {
            Some(Ok(reply)) => reply.framed(unique),
            Some(Err(errno)) => error_reply(unique, errno),
            None => continue,
        };
        // If a reply cannot be delivered, the kernel no longer expects it.
        drop(device.write_all(&bytes));
    }
}

/// Syncs a file or directory after the configured delay. Other requests wait meanwhile, but the power may be cut.
fn sync(volume: &Mutex<Volume>, node: u64) -> Result<(), Errno> {
    let pending = volume.lock().hardware.begin();
    if !pending.duration.is_zero() {
        #[allow(
            clippy::disallowed_methods,
            reason = "simulates a slow disk on its dedicated thread"
        )]
        // sleep: simulates a slow disk.
        std::thread::sleep(pending.duration);
    }
    let mut volume = volume.lock();
    volume.hardware.end(&pending)?;
    volume.sync(node)
}

/// Handles a request. Returns `None` if it needs no reply.
fn handle_request(volume: &mut Volume, request: Request<'_>) -> Option<Result<FuseReply, Errno>> {
    match request.operation {
        FuseOp::Forget(count) => {
            volume.forget(request.node, count);
            None
        }
        FuseOp::ForgetMany(nodes) => {
            for (node, count) in nodes {
                volume.forget(node, count);
            }
            None
        }
        FuseOp::Interrupt => None,
        operation => Some(execute(volume, request.node, operation)),
    }
}

fn execute(volume: &mut Volume, node: u64, operation: FuseOp<'_>) -> Result<FuseReply, Errno> {
    let done = FuseReply::default();
    match operation {
        FuseOp::Init { readahead, flags } => Ok(FuseReply::init(readahead, flags)),
        FuseOp::Lookup(name) => {
            let found = volume.find(node, name)?;
            entry(volume, found)
        }
        FuseOp::Attributes => Ok(FuseReply::from_attributes(attributes(volume, node)?)),
        FuseOp::Resize(length) => {
            if let Some(length) = length {
                volume.resize(node, length)?;
            }
            Ok(FuseReply::from_attributes(attributes(volume, node)?))
        }
        FuseOp::MakeDirectory(name) => {
            let created = volume.create(node, name, true)?;
            entry(volume, created)
        }
        FuseOp::Create(name) => {
            let created = volume.create(node, name, false)?;
            Ok(entry(volume, created)?.opened())
        }
        FuseOp::Unlink(name) => volume.unlink(node, name).map(|()| done),
        // Flags would request an exchange, or forbid replacing a file; the nodes use neither.
        FuseOp::Rename { flags, .. } if flags != 0 => Err(Errno::INVAL),
        FuseOp::Rename { from, parent, to, .. } => volume.rename((node, from), (parent, to)).map(|()| done),
        FuseOp::Link { node: old, name } => {
            volume.link(old, node, name)?;
            entry(volume, old)
        }
        FuseOp::Open => Ok(done.opened()),
        FuseOp::Read { offset, length } => {
            Ok(FuseReply::bytes(volume.read(node, offset, length as usize)?))
        }
        FuseOp::Write { offset, data } => {
            volume.write(node, offset, data)?;
            Ok(FuseReply::written(data.len()))
        }
        FuseOp::Space => Ok(FuseReply::space(if volume.is_full() { 0 } else { FREE_BLOCKS })),
        FuseOp::Close => Ok(done),
        FuseOp::List { offset, length } => Ok(FuseReply::list(&list_entries(volume, node)?, offset, length)),
        FuseOp::Forget(_) | FuseOp::ForgetMany(_) | FuseOp::Interrupt | FuseOp::Sync | FuseOp::Other => {
            Err(Errno::NOSYS)
        }
    }
}

/// An entry reply, which gives the kernel a reference to the node.
fn entry(volume: &mut Volume, number: u64) -> Result<FuseReply, Errno> {
    let found = attributes(volume, number)?;
    volume.add_ref(number);
    Ok(FuseReply::entry(found))
}

fn attributes(volume: &Volume, number: u64) -> Result<Attributes, Errno> {
    let (is_directory, bytes) = volume.kind(number)?;
    Ok(Attributes {
        number,
        is_directory,
        bytes,
        links: volume.links(number),
    })
}

fn list_entries(volume: &Volume, number: u64) -> Result<Vec<(OsString, u64, bool)>, Errno> {
    let names = volume.list(number)?.into_iter();
    names
        .map(|(name, node)| Ok((name, node, volume.kind(node)?.0)))
        .collect()
}
