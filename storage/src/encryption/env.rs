//! Encrypted RocksDB environment. The C API, and therefore the `rocksdb` crate, accepts an environment but not a cipher, so
//! `env.cc` builds one with the C++ API. This is the crate's only unsafe code.
//!
//! Soundness: the C++ side holds one strong reference to the keyring and to each stream, releases each exactly once, and never
//! uses it afterwards. Both types are safe to share between RocksDB threads. RocksDB passes buffers that are valid for the given
//! length and not written concurrently. No callback panics; a panic would abort the process.
#![expect(unsafe_code, reason = "RocksDB takes a cipher through its C++ interface only")]

use std::ffi::{c_char, c_void};
use std::ptr;
use std::slice;
use std::sync::Arc;

use librocksdb_sys::rocksdb_env_t;
use rocksdb::Env;

use super::keyring::{Keyring, KeyringInner};
use super::stream::{HEADER_BYTES, KeyStream};

/// Mirrors `Calls` in `env.cc`.
#[repr(C)]
struct Calls {
    header_bytes: usize,
    begin: unsafe extern "C" fn(*const c_void, *mut u8) -> bool,
    open: unsafe extern "C" fn(*const c_void, *const u8, usize, *mut c_char, usize) -> *mut c_void,
    apply: unsafe extern "C" fn(*const c_void, u64, *mut u8, usize),
    close: unsafe extern "C" fn(*mut c_void),
    release: unsafe extern "C" fn(*const c_void),
}

static CALLS: Calls = Calls {
    header_bytes: HEADER_BYTES,
    begin,
    open,
    apply,
    close,
    release,
};

unsafe extern "C" {
    fn covey_encrypted_env(calls: *const Calls, keyring: *const c_void) -> *mut rocksdb_env_t;
}

const fn assert_send_sync<T: Send + Sync>() {}
const _: () = assert_send_sync::<KeyringInner>();
const _: () = assert_send_sync::<KeyStream>();

/// Creates an environment that encrypts files with `keyring`. Returns `None` if the linked RocksDB does not match `env.cc`.
pub(super) fn encrypted(keyring: &Keyring) -> Option<Env> {
    let ring: *const KeyringInner = Arc::into_raw(Arc::clone(keyring.shared()));
    // SAFETY: the callbacks are static, and the environment takes ownership of the keyring reference.
    let env = unsafe { covey_encrypted_env(&CALLS, ring.cast()) };
    if env.is_null() {
        // SAFETY: without an environment the reference is still ours.
        drop(unsafe { Arc::from_raw(ring) });
        return None;
    }
    // SAFETY: the environment is new, exclusively owned, and can be freed by `rocksdb_env_destroy`.
    Some(unsafe { Env::from_raw(env) })
}

unsafe extern "C" fn begin(ring: *const c_void, header: *mut u8) -> bool {
    // SAFETY: the environment holds a reference to the keyring, and the header has room for `header_bytes`.
    let (ring, header) = unsafe {
        (
            &*ring.cast::<KeyringInner>(),
            slice::from_raw_parts_mut(header, HEADER_BYTES),
        )
    };
    match ring.new_stream() {
        Ok((new, _)) => {
            header.copy_from_slice(&new);
            true
        }
        Err(_) => false,
    }
}

unsafe extern "C" fn open(
    ring: *const c_void,
    header: *const u8,
    size: usize,
    reason: *mut c_char,
    reason_size: usize,
) -> *mut c_void {
    // An empty C++ slice may have a null pointer.
    let header = if size == 0 { ptr::NonNull::dangling().as_ptr() } else { header };
    // SAFETY: the environment holds a reference to the keyring, and both buffers are valid for their lengths.
    let (ring, header, reason) = unsafe {
        (
            &*ring.cast::<KeyringInner>(),
            slice::from_raw_parts(header, size),
            slice::from_raw_parts_mut(reason.cast::<u8>(), reason_size),
        )
    };
    match ring.stream(header) {
        Ok(stream) => Box::into_raw(Box::new(stream)).cast(),
        Err(error) => {
            // Preserve the trailing NUL.
            let capacity = reason.len().saturating_sub(1);
            let text = error.to_string();
            let length = text.len().min(capacity);
            reason[..length].copy_from_slice(&text.as_bytes()[..length]);
            ptr::null_mut()
        }
    }
}

unsafe extern "C" fn apply(stream: *const c_void, offset: u64, data: *mut u8, size: usize) {
    if size == 0 {
        return;
    }
    // SAFETY: the stream is open, and the buffer is valid for its length.
    let (stream, data) = unsafe {
        (
            &*stream.cast::<KeyStream>(),
            slice::from_raw_parts_mut(data, size),
        )
    };
    stream.apply(offset, data);
}

unsafe extern "C" fn close(stream: *mut c_void) {
    // SAFETY: `open` created it with `Box::into_raw`, and it is closed once.
    drop(unsafe { Box::from_raw(stream.cast::<KeyStream>()) });
}

unsafe extern "C" fn release(ring: *const c_void) {
    // SAFETY: this is the reference that `encrypted` passed to C++.
    drop(unsafe { Arc::from_raw(ring.cast::<KeyringInner>()) });
}
