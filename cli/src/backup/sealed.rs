//! Files of a backup that only the operator's key opens.
//!
//! A file begins with a mark, the id of the key, and random bytes from which the key of this file alone is made. Its content follows in
//! frames, which AES-256-GCM encrypts and authenticates under their numbers, the last one as the last.
//!
//! Invariants: no two files share a key; of a file that was changed, shortened or put together from others, nothing is given out that was
//! not written there.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use super::store::Unfinished;
use crate::error::CliError;

const MARK: &[u8; 8] = b"covey-b\x01";
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 16;
const HEADER_BYTES: usize = MARK.len() + ID_BYTES + SALT_BYTES;
/// The content of a frame; only the last one has less.
const FRAME_BYTES: usize = 1 << 20;

/// Where the key of encrypted backups is.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct KeyFile {
    /// File with the key that encrypts the backup: 32 random bytes, as `openssl rand -hex 32` makes them. Former keys may stand behind it.
    /// `<(COMMAND)` in its place gets it from any key manager
    #[arg(long, env = "COVEY_BACKUP_KEY_FILE", value_name = "FILE")]
    backup_key_file: Option<PathBuf>,
}

impl KeyFile {
    /// The keys in the file; none if no file is named.
    pub fn read(&self) -> Result<Keys, CliError> {
        let Some(path) = &self.backup_key_file else {
            return Ok(Keys::default());
        };
        let text = fs::read_to_string(path).map_err(|error| CliError::file(path, &error))?;
        Keys::parse(&text).map_err(|reason| {
            let what = format!("`{}` holds no key: {reason}", path.display());
            CliError::refused(what, "make one with `openssl rand -hex 32`")
        })
    }
}

/// The keys of an operator, the present one first.
#[derive(Clone, Default)]
pub struct Keys(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: [u8; ID_BYTES],
    secret: [u8; 32],
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(Key::name)).finish()
    }
}

impl Key {
    fn new(secret: [u8; 32]) -> Self {
        // The same name as the key has where a node encrypts its disk with it.
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"covey key id");
        let id = tag.as_ref().first_chunk().expect("a tag has 32 bytes");
        Self { id: *id, secret }
    }

    fn name(&self) -> String {
        hex::encode(self.id)
    }

    /// The cipher of the file with this salt.
    fn cipher(&self, salt: &[u8]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let expanded = extracted.expand(&[b"covey backup"], &AES_256_GCM);
        LessSafeKey::new(expanded.expect("a key is not too long").into())
    }
}

impl Keys {
    fn parse(text: &str) -> Result<Self, String> {
        let secret = |word: &str| {
            let bytes = match word.len() {
                64 => hex::decode(word).ok()?,
                _ => STANDARD.decode(word).ok()?,
            };
            <[u8; 32]>::try_from(bytes).ok()
        };
        let words = text.split_ascii_whitespace().enumerate();
        let keys = words.map(|(at, word)| {
            let wrong = || format!("line {} has {} characters instead of 64", at + 1, word.len());
            secret(word).map(Key::new).ok_or_else(wrong)
        });
        let keys: Vec<Key> = keys.collect::<Result<_, _>>()?;
        match keys.is_empty() {
            true => Err("it is empty".to_owned()),
            false => Ok(Self(keys)),
        }
    }

    /// The name of the key for new files; `None` if there is none, and files are written as they are.
    pub fn present(&self) -> Option<String> {
        self.0.first().map(Key::name)
    }

    /// Whether the key with this name is there.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|key| key.name() == name)
    }

    /// Writes into a file, encrypted if there is a key.
    pub(crate) fn seal(&self, file: Unfinished) -> io::Result<Target> {
        match self.0.first() {
            Some(key) => Ok(Target::Sealed(Box::new(Sealing::begin(file, key)?))),
            None => Ok(Target::Plain(file)),
        }
    }

    /// Reads an encrypted file.
    pub(crate) fn open<R: Read>(&self, from: R) -> io::Result<Opening<R>> {
        let mut from = BufReader::with_capacity(FRAME_BYTES, from);
        let mut header = [0; HEADER_BYTES];
        from.read_exact(&mut header)?;
        let (mark, rest) = header.split_at(MARK.len());
        let (id, salt) = rest.split_at(ID_BYTES);
        let key = self.0.iter().find(|key| mark == MARK && key.id == id);
        let key = key.ok_or_else(|| damaged("it is not encrypted with a key that was given"))?;
        Ok(Opening {
            from,
            cipher: key.cipher(salt),
            frame: Vec::new(),
            at: 0,
            number: 0,
            is_done: false,
        })
    }
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// A frame's number is used once with the key of its file.
fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&number.to_be_bytes());
    nonce[8] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

/// A file of a backup that is being written.
pub(crate) enum Target {
    Plain(Unfinished),
    Sealed(Box<Sealing<Unfinished>>),
}

impl Target {
    /// Writes what is left, makes the file durable and gives it its name.
    pub(crate) fn finish(self) -> io::Result<()> {
        match self {
            Self::Plain(file) => file.finish(),
            Self::Sealed(sealing) => sealing.finish()?.finish(),
        }
    }
}

impl Write for Target {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.write(data),
            Self::Sealed(sealing) => sealing.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encrypts what is written.
pub(crate) struct Sealing<W> {
    into: W,
    cipher: LessSafeKey,
    frame: Vec<u8>,
    number: u64,
}

impl<W: Write> Sealing<W> {
    fn begin(mut into: W, key: &Key) -> io::Result<Self> {
        let mut salt = [0; SALT_BYTES];
        let filled = SystemRandom::new().fill(&mut salt);
        filled.map_err(|_| io::Error::other("the system gives no random bytes"))?;
        into.write_all(&[MARK.as_slice(), &key.id, &salt].concat())?;
        Ok(Self {
            into,
            cipher: key.cipher(&salt),
            frame: Vec::with_capacity(FRAME_BYTES + AES_256_GCM.tag_len()),
            number: 0,
        })
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = nonce(self.number, is_last);
        let sealed = self
            .cipher
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut self.frame);
        sealed.expect("a frame is not too long");
        self.number += 1;
        self.into.write_all(&self.frame)?;
        self.frame.clear();
        Ok(())
    }

    /// Writes the last frame.
    fn finish(mut self) -> io::Result<W> {
        self.seal(true)?;
        Ok(self.into)
    }
}

impl<W: Write> Write for Sealing<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        // A full frame waits for more: the last one has to be known as such.
        if self.frame.len() == FRAME_BYTES && !data.is_empty() {
            self.seal(false)?;
        }
        let taken = data.len().min(FRAME_BYTES - self.frame.len());
        self.frame.extend_from_slice(&data[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decrypts what is read.
pub(crate) struct Opening<R> {
    from: BufReader<R>,
    cipher: LessSafeKey,
    frame: Vec<u8>,
    at: usize,
    number: u64,
    is_done: bool,
}

impl<R: Read> Opening<R> {
    fn next_frame(&mut self) -> io::Result<()> {
        let length = (FRAME_BYTES + AES_256_GCM.tag_len()) as u64;
        self.frame.clear();
        (&mut self.from).take(length).read_to_end(&mut self.frame)?;
        self.is_done = self.from.fill_buf()?.is_empty();
        let nonce = nonce(self.number, self.is_done);
        let opened = self.cipher.open_in_place(nonce, Aad::empty(), &mut self.frame);
        let length = opened
            .map_err(|_| damaged("it was changed, or its end is missing"))?
            .len();
        self.frame.truncate(length);
        (self.at, self.number) = (0, self.number + 1);
        Ok(())
    }
}

impl<R: Read> Read for Opening<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.frame.len() && !self.is_done {
            self.next_frame()?;
        }
        let left = &self.frame[self.at..];
        let count = left.len().min(into.len());
        into[..count].copy_from_slice(&left[..count]);
        self.at += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(byte: &str) -> Keys {
        Keys::parse(&byte.repeat(32)).unwrap()
    }

    fn sealed(keys: &Keys, content: &[u8]) -> Vec<u8> {
        let mut sealing = Sealing::begin(Vec::new(), &keys.0[0]).unwrap();
        sealing.write_all(content).unwrap();
        sealing.finish().unwrap()
    }

    fn opened(keys: &Keys, file: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        keys.open(file)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn a_file_of_any_length_comes_back_and_no_two_are_the_same() {
        let keys = keys("5a");
        for length in [
            0,
            1,
            FRAME_BYTES - 1,
            FRAME_BYTES,
            FRAME_BYTES + 1,
            2 * FRAME_BYTES,
        ] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let file = sealed(&keys, &content);
            assert!(opened(&keys, &file).unwrap() == content, "{length}");
            assert!(file != sealed(&keys, &content), "{length}");
        }
    }

    #[test]
    fn a_file_that_was_changed_or_shortened_is_refused() {
        let keys = keys("5a");
        let file = sealed(&keys, &vec![7; FRAME_BYTES + 100]);
        let frame = HEADER_BYTES + FRAME_BYTES + AES_256_GCM.tag_len();
        for length in [0, HEADER_BYTES - 1, HEADER_BYTES, frame, file.len() - 1] {
            assert!(opened(&keys, &file[..length]).is_err(), "{length}");
        }
        for at in [0, 9, 20, HEADER_BYTES, frame, file.len() - 1] {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(opened(&keys, &changed).is_err(), "{at}");
        }
        // The last frame in place of the first.
        let moved = [&file[..HEADER_BYTES], &file[frame..]].concat();
        assert!(opened(&keys, &moved).is_err());
    }

    #[test]
    fn a_file_opens_with_its_own_key_which_may_be_a_former_one() {
        let file = sealed(&keys("5a"), b"rows");
        assert!(opened(&keys("6b"), &file).is_err());
        let both = Keys::parse(&format!("{}\n{}\n", "6b".repeat(32), "5a".repeat(32))).unwrap();
        assert_eq!(opened(&both, &file).unwrap(), b"rows");
        assert!(both.has(&keys("5a").present().unwrap()) && both.present() == keys("6b").present());
        for (text, reason) in [("", "empty"), ("hunter2", "line 1 has 7 characters")] {
            let refused = Keys::parse(text).unwrap_err();
            assert!(
                refused.contains(reason) && !refused.contains("hunter2"),
                "{refused}"
            );
        }
        assert!(!format!("{:?}", keys("5a")).contains("5a5a"));
    }
}
