//! The FUSE messages: `include/uapi/linux/fuse.h`, version 7.31, native byte order.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use rustix::io::Errno;

/// The major version of the protocol.
const MAJOR: u32 = 7;
/// The minor version of the protocol.
const MINOR: u32 = 31;
/// The largest write that the kernel may send.
pub(super) const WRITE_MAX: u32 = 128 * 1024;
/// The length of a request's header.
const HEADER: usize = 40;
/// The flag `FUSE_BIG_WRITES`: writes may be larger than a page.
const BIG_WRITES: u32 = 1 << 5;
/// The flag `FATTR_SIZE`: the request changes the length of a file.
const SET_SIZE: u32 = 1 << 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request<'a> {
    /// The id of the request, which the reply must contain.
    pub(super) unique: u64,
    /// The file or directory.
    pub(super) node: u64,
    pub(super) operation: FuseOp<'a>,
}

/// The operations of a file system.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FuseOp<'a> {
    Init {
        readahead: u32,
        flags: u32,
    },
    Lookup(&'a OsStr),
    Forget(u64),
    ForgetMany(Vec<(u64, u64)>),
    Attributes,
    Resize(Option<u64>),
    MakeDirectory(&'a OsStr),
    Unlink(&'a OsStr),
    Rename {
        from: &'a OsStr,
        parent: u64,
        to: &'a OsStr,
        flags: u32,
    },
    Link {
        node: u64,
        name: &'a OsStr,
    },
    Open,
    Read {
        offset: u64,
        length: u32,
    },
    Write {
        offset: u64,
        data: &'a [u8],
    },
    Space,
    Close,
    Sync,
    List {
        offset: u64,
        length: u32,
    },
    Create(&'a OsStr),
    Interrupt,
    /// An operation that this file system does not support.
    Other,
}

/// Parses a request; `None` if the bytes are not a valid one.
pub(super) fn parse(bytes: &[u8]) -> Option<Request<'_>> {
    let opcode = u32_at(bytes, 4)?;
    let unique = u64_at(bytes, 8)?;
    let node = u64_at(bytes, 16)?;
    let body = bytes.get(HEADER..)?;
    let operation = match opcode {
        1 => FuseOp::Lookup(name(body)?),
        2 => FuseOp::Forget(u64_at(body, 0)?),
        3 => FuseOp::Attributes,
        4 => FuseOp::Resize((u32_at(body, 0)? & SET_SIZE != 0).then_some(u64_at(body, 16)?)),
        9 => FuseOp::MakeDirectory(name(body.get(8..)?)?),
        10 | 11 => FuseOp::Unlink(name(body)?),
        12 => rename(body.get(8..)?, u64_at(body, 0)?, 0)?,
        13 => FuseOp::Link {
            node: u64_at(body, 0)?,
            name: name(body.get(8..)?)?,
        },
        14 | 27 => FuseOp::Open,
        15 => FuseOp::Read {
            offset: u64_at(body, 8)?,
            length: u32_at(body, 16)?,
        },
        16 => FuseOp::Write {
            offset: u64_at(body, 8)?,
            data: body.get(40..40 + u32_at(body, 16)? as usize)?,
        },
        17 => FuseOp::Space,
        18 | 25 | 29 | 38 => FuseOp::Close,
        20 | 30 => FuseOp::Sync,
        26 => FuseOp::Init {
            readahead: u32_at(body, 8)?,
            flags: u32_at(body, 12)?,
        },
        28 => FuseOp::List {
            offset: u64_at(body, 8)?,
            length: u32_at(body, 16)?,
        },
        35 => FuseOp::Create(name(body.get(16..)?)?),
        36 => FuseOp::Interrupt,
        42 => FuseOp::ForgetMany(parse_batch_forget(body)?),
        45 => rename(body.get(16..)?, u64_at(body, 0)?, u32_at(body, 8)?)?,
        _ => FuseOp::Other,
    };
    Some(Request {
        unique,
        node,
        operation,
    })
}

fn rename(names: &[u8], parent: u64, flags: u32) -> Option<FuseOp<'_>> {
    let from = name(names)?;
    let to = name(names.get(from.len() + 1..)?)?;
    Some(FuseOp::Rename {
        from,
        parent,
        to,
        flags,
    })
}

/// The nodes whose references the kernel releases, each with the number of references.
fn parse_batch_forget(body: &[u8]) -> Option<Vec<(u64, u64)>> {
    let count = u32_at(body, 0)? as usize;
    (0..count)
        .map(|index| Some((u64_at(body, 8 + 16 * index)?, u64_at(body, 16 + 16 * index)?)))
        .collect()
}

/// A name, which ends at its zero byte.
fn name(bytes: &[u8]) -> Option<&OsStr> {
    let end = bytes.iter().position(|byte| *byte == 0)?;
    Some(OsStr::from_bytes(&bytes[..end]))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let four = bytes.get(at..at + 4)?.try_into().ok()?;
    Some(u32::from_ne_bytes(four))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let eight = bytes.get(at..at + 8)?.try_into().ok()?;
    Some(u64::from_ne_bytes(eight))
}

/// The attributes of a file or directory that the kernel needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attributes {
    pub(super) number: u64,
    pub(super) is_directory: bool,
    pub(super) bytes: u64,
    pub(super) links: u32,
}

/// A reply under construction.
#[derive(Debug, Default)]
pub(super) struct FuseReply(Vec<u8>);

impl FuseReply {
    fn u32(mut self, number: u32) -> Self {
        self.0.extend(number.to_ne_bytes());
        self
    }

    fn u64(mut self, number: u64) -> Self {
        self.0.extend(number.to_ne_bytes());
        self
    }

    /// The reply to the handshake.
    pub(super) fn init(readahead: u32, flags: u32) -> Self {
        let queues = 64 | 48 << 16;
        let negotiated = Self::default()
            .u32(MAJOR)
            .u32(MINOR)
            .u32(readahead)
            .u32(flags & BIG_WRITES);
        let mut reply = negotiated.u32(queues).u32(WRITE_MAX).u32(1).u32(0);
        reply.0.resize(64, 0);
        reply
    }

    /// The attributes of a node that was found or created. The kernel must not cache them, because they may change at any time.
    pub(super) fn entry(attributes: Attributes) -> Self {
        let entry = Self::default()
            .u64(attributes.number)
            .u64(0)
            .u64(0)
            .u64(0)
            .u32(0)
            .u32(0);
        entry.attributes(attributes)
    }

    /// The attributes of a node.
    pub(super) fn from_attributes(attributes: Attributes) -> Self {
        Self::default().u64(0).u32(0).u32(0).attributes(attributes)
    }

    fn attributes(self, attributes: Attributes) -> Self {
        let mode = if attributes.is_directory { 0o040_755 } else { 0o100_644 };
        let sizes = self
            .u64(attributes.number)
            .u64(attributes.bytes)
            .u64(attributes.bytes.div_ceil(512));
        let times = sizes.u64(0).u64(0).u64(0).u32(0).u32(0).u32(0);
        let links = if attributes.is_directory { 2 } else { attributes.links };
        times.u32(mode).u32(links).u32(0).u32(0).u32(0).u32(4_096).u32(0)
    }

    /// Adds the handle of an opened file or directory.
    pub(super) fn opened(self) -> Self {
        self.u64(0).u32(0).u32(0)
    }

    /// The number of written bytes.
    pub(super) fn written(bytes: usize) -> Self {
        Self::default()
            .u32(u32::try_from(bytes).unwrap_or(u32::MAX))
            .u32(0)
    }

    /// Bytes of a file.
    pub(super) fn bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// The free space in blocks of 4 KiB.
    pub(super) fn space(free: u64) -> Self {
        let all = 1 << 24;
        let blocks = Self::default()
            .u64(all)
            .u64(free)
            .u64(free)
            .u64(1 << 20)
            .u64(1 << 20);
        let mut reply = blocks.u32(4_096).u32(255).u32(4_096);
        reply.0.resize(80, 0);
        reply
    }

    /// Directory entries starting at an offset, as many as fit into `length` bytes.
    pub(super) fn list(names: &[(OsString, u64, bool)], offset: u64, length: u32) -> Self {
        let mut reply = Self::default();
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (name, number, is_directory)) in names.iter().enumerate().skip(from) {
            let name = name.clone().into_vec();
            let kind = if *is_directory { 4 } else { 8 };
            let padded = (24 + name.len()).next_multiple_of(8);
            if reply.0.len() + padded > length as usize {
                break;
            }
            let end = reply.0.len() + padded;
            let bytes = u32::try_from(name.len()).unwrap_or(0);
            reply = reply.u64(*number).u64(index as u64 + 1).u32(bytes).u32(kind);
            reply.0.extend(name);
            reply.0.resize(end, 0);
        }
        reply
    }

    /// Encodes a success reply.
    pub(super) fn framed(self, unique: u64) -> Vec<u8> {
        frame(unique, 0, &self.0)
    }
}

/// Encodes an error reply.
pub(super) fn error_reply(unique: u64, errno: Errno) -> Vec<u8> {
    frame(unique, -errno.raw_os_error(), &[])
}

fn frame(unique: u64, error: i32, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(16 + body.len()).unwrap_or(u32::MAX);
    [
        &length.to_ne_bytes(),
        &error.to_ne_bytes(),
        &unique.to_ne_bytes()[..],
        body,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(opcode: u32, body: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; HEADER];
        bytes[4..8].copy_from_slice(&opcode.to_ne_bytes());
        bytes[8..16].copy_from_slice(&7_u64.to_ne_bytes());
        bytes[16..24].copy_from_slice(&1_u64.to_ne_bytes());
        bytes.extend(body);
        bytes
    }

    #[test]
    fn a_rename_has_two_names() {
        let body = [&9_u64.to_ne_bytes()[..], b"old\0new\0"].concat();
        let expected = FuseOp::Rename {
            from: OsStr::new("old"),
            parent: 9,
            to: OsStr::new("new"),
            flags: 0,
        };
        assert_eq!(parse(&request(12, &body)).unwrap().operation, expected);
    }

    #[test]
    fn truncated_requests_are_rejected() {
        assert_eq!(parse(&request(12, b"short")), None);
        assert_eq!(parse(&request(1, b"no end")), None);
        assert_eq!(parse(&[0; 10]), None);
    }

    #[test]
    fn replies_have_the_lengths_that_the_kernel_expects() {
        let attributes = Attributes {
            number: 3,
            is_directory: false,
            bytes: 5,
            links: 1,
        };
        assert_eq!(FuseReply::init(0, u32::MAX).framed(1).len(), 16 + 64);
        assert_eq!(FuseReply::entry(attributes).framed(1).len(), 16 + 128);
        assert_eq!(FuseReply::from_attributes(attributes).framed(1).len(), 16 + 104);
        assert_eq!(FuseReply::entry(attributes).opened().framed(1).len(), 16 + 144);
        assert_eq!(FuseReply::space(1).framed(1).len(), 16 + 80);
        assert_eq!(FuseReply::written(1).framed(1).len(), 16 + 8);
    }

    #[test]
    fn listing_resumes_at_the_offset() {
        let names: Vec<(OsString, u64, bool)> = (1..10).map(|n| (OsString::from("name"), n, false)).collect();
        let first = FuseReply::list(&names, 0, 100);
        assert_eq!(first.0.len(), 96);
        let rest = FuseReply::list(&names, 3, 1_000);
        assert_eq!(rest.0.len(), 6 * 32);
    }
}
