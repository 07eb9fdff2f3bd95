//! The file of a backup: a file of [age](https://age-encryption.org), so that `age --decrypt` opens it too, and in it what the
//! managers' state needs to come back.
//!
//! ```text
//! "orch backup\n"            what it is
//! u32                        the format; a newer one is refused
//! u32, BackupView            what it holds, in short
//! u32, [(KeyId, key)]        the data keys, which open what is sealed in the state
//! the state                  as managers' snapshots have it, to the end
//! ```
//!
//! Numbers are little-endian. age encrypts in blocks that are numbered and vouched for, the last one marked: a file that was cut
//! off or altered does not open. In come bytes and who may open them, out go bytes;
//! [`mod@file`] writes them durably.

pub mod file;

use std::io::{self, Read, Write};

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, Recipient, secrecy::SecretString};
use model::cluster::{
    backup::{BackupView, SealTo, short_key},
    sealed::{Clear, KeyId},
};
use proto::codec::{CodecError, decode, encode};
use seal::{DataKey, Keyring};
use zeroize::Zeroizing;

/// The newest format.
const FORMAT: u32 = 1;
const MAGIC: &[u8; 12] = b"orch backup\n";
/// What a guess at a passphrase costs: 128 MiB and a third of a second, as OWASP asks of scrypt.
const WORK: u8 = 17;
/// Files that ask for more work are not ours: 1 GiB.
const MOST_WORK: u8 = 20;
/// The parts before the state; some kilobytes are usual.
const MAX_PART: u32 = 16 << 20;
/// How the public keys of `age-keygen -pq` begin. The others have no second `1`.
const POST_QUANTUM: &str = "age1pq1";

/// A backup that was opened.
#[derive(Debug)]
pub struct Backup {
    /// What it holds, in short.
    pub view: BackupView,
    /// The data keys.
    pub keyring: Keyring,
    /// The state, as [`proto::codec`] writes it.
    pub state: Vec<u8>,
}

/// What opens a backup.
pub enum Opener {
    /// Its passphrase.
    Passphrase(Zeroizing<String>),
    /// The text of a file with private keys, as `age-keygen` writes it.
    Keys(Zeroizing<String>),
}

/// Why a backup cannot be sealed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// A public key that is none.
    #[error("\"{0}\" is no public key of age: age-keygen prints one, age1…")]
    Recipient(String),
    /// The private key in place of the public one; it is not repeated.
    #[error("this is a private key of age: give its public key, which `age-keygen -y FILE` prints")]
    PrivateKey,
    /// Keys of both kinds: the weaker would open what the stronger protects, so age refuses them.
    #[error("post-quantum keys (age1pq1…) and others do not go together: name keys of one kind")]
    MixedKeys,
    /// A passphrase that is no text.
    #[error("the passphrase is not UTF-8")]
    Passphrase,
    /// Where it is written to.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why a backup does not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Something else, or its first lines are damaged.
    #[error("this is no backup, or its beginning is damaged")]
    NoBackup,
    /// Another passphrase.
    #[error("this is not the passphrase of this backup, or its beginning is damaged")]
    WrongPassphrase,
    /// Other keys.
    #[error("none of these keys opens this backup, or its beginning is damaged")]
    WrongKeys,
    /// No file of private keys.
    #[error("the file with private keys is none: {0}")]
    NoKeys(String),
    /// It wants a passphrase.
    #[error("this backup is sealed to a passphrase, not to keys")]
    NeedsPassphrase,
    /// It wants a key.
    #[error("this backup is sealed to public keys: name the file with a private one")]
    NeedsKeys,
    /// Of a later version.
    #[error("this backup has format {0}, and this program reads up to {FORMAT}: use a newer one")]
    Newer(u32),
    /// Cut off or altered.
    #[error("this backup is damaged: it was cut off, or altered. Use another one")]
    Damaged,
    /// A part that this program cannot read.
    #[error("this backup cannot be read: {0}")]
    Unreadable(#[from] CodecError),
    /// The file.
    #[error(transparent)]
    Io(io::Error),
}

/// Whether a backup could be sealed so.
///
/// # Errors
/// A public key is none, the keys are of both kinds, or the passphrase is no text.
pub fn check(to: &SealTo) -> Result<(), SealError> {
    recipients(to).map(drop)
}

/// Writes a backup. `state` is as [`proto::codec`] writes it.
///
/// # Errors
/// Who is to open it is not valid, or `output` fails.
pub fn seal(
    contents: (&BackupView, &Keyring, &[u8]),
    to: &SealTo,
    output: impl Write,
) -> Result<(), SealError> {
    let recipients = recipients(to)?;
    let recipients = recipients.iter().map(|recipient| recipient.as_ref());
    let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
    let mut output = encryptor.wrap_output(output)?;
    write_contents(contents, &mut output)?;
    output.finish()?.flush()?;
    Ok(())
}

/// Writes the contents of a backup in clear, for a caller that encrypts them in another way.
///
/// # Errors
/// `output` fails.
pub fn write_contents(
    (view, keyring, state): (&BackupView, &Keyring, &[u8]),
    mut output: impl Write,
) -> io::Result<()> {
    output.write_all(MAGIC)?;
    output.write_all(&FORMAT.to_le_bytes())?;
    let keys: Vec<(KeyId, Clear)> =
        keyring.iter().map(|(id, key)| (id, Clear::new(key.reveal().to_vec()))).collect();
    for part in [encode(view), encode(&keys)] {
        let length = u32::try_from(part.len()).map_err(io::Error::other)?;
        output.write_all(&length.to_le_bytes())?;
        output.write_all(&part)?;
    }
    output.write_all(state)
}

/// Whether a passphrase opens a file, judged by its beginning.
///
/// # Errors
/// It is no backup.
pub fn wants_passphrase(input: impl Read) -> Result<bool, OpenError> {
    Ok(Decryptor::new(input).map_err(beginning)?.is_scrypt())
}

/// Reads a backup to its end, and with that sees that all of it is as it was written.
///
/// # Errors
/// Why it does not open.
pub fn open(input: impl Read, with: &Opener) -> Result<Backup, OpenError> {
    let decryptor = Decryptor::new(input).map_err(beginning)?;
    let (identities, wrong): (Vec<Box<dyn age::Identity>>, _) = match (with, decryptor.is_scrypt()) {
        (Opener::Passphrase(_), false) => return Err(OpenError::NeedsKeys),
        (Opener::Keys(_), true) => return Err(OpenError::NeedsPassphrase),
        (Opener::Passphrase(text), true) => {
            let mut identity = age::scrypt::Identity::new(SecretString::from(text.as_str()));
            identity.set_max_work_factor(MOST_WORK);
            (vec![Box::new(identity)], OpenError::WrongPassphrase)
        }
        (Opener::Keys(text), false) => {
            let none = |error: &dyn std::fmt::Display| OpenError::NoKeys(error.to_string());
            let file = IdentityFile::from_buffer(text.as_bytes()).map_err(|error| none(&error))?;
            let identities = file.into_identities().map_err(|error| none(&error))?;
            (identities.into_iter().map(|identity| identity as _).collect(), OpenError::WrongKeys)
        }
    };
    let opened = decryptor.decrypt(identities.iter().map(|identity| identity.as_ref()));
    let input = opened.map_err(|error| match error {
        DecryptError::Io(error) => damage(error),
        DecryptError::InvalidHeader | DecryptError::UnknownFormat => OpenError::NoBackup,
        _ => wrong,
    })?;
    read_contents(input)
}

/// Reads what [`write_contents`] wrote.
///
/// # Errors
/// It is no backup, is damaged, or has a newer format.
pub fn read_contents(mut input: impl Read) -> Result<Backup, OpenError> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).map_err(damage)?;
    if magic != *MAGIC {
        return Err(OpenError::NoBackup);
    }
    let format = number(&mut input)?;
    if format > FORMAT {
        return Err(OpenError::Newer(format));
    }
    let view = decode(&part(&mut input)?)?;
    let keys: Vec<(KeyId, Clear)> = decode(&part(&mut input)?)?;
    let key = |(id, key): (KeyId, Clear)| Some((id, DataKey::from_slice(key.reveal())?));
    let keys: Option<Vec<_>> = keys.into_iter().map(key).collect();
    let keyring = Keyring::new(keys.ok_or(OpenError::Damaged)?);
    let mut state = Vec::new();
    input.read_to_end(&mut state).map_err(damage)?;
    Ok(Backup { view, keyring, state })
}

fn recipients(to: &SealTo) -> Result<Vec<Box<dyn Recipient>>, SealError> {
    match to {
        SealTo::Passphrase(passphrase) => {
            let text = std::str::from_utf8(passphrase.reveal()).map_err(|_| SealError::Passphrase)?;
            let mut recipient = age::scrypt::Recipient::new(SecretString::from(text));
            recipient.set_work_factor(WORK);
            Ok(vec![Box::new(recipient)])
        }
        SealTo::Recipients(keys) => {
            let recipients = keys.iter().map(|key| recipient(key)).collect::<Result<_, _>>()?;
            let post_quantum = keys.iter().filter(|key| key.starts_with(POST_QUANTUM)).count();
            if post_quantum != 0 && post_quantum != keys.len() {
                return Err(SealError::MixedKeys);
            }
            Ok(recipients)
        }
    }
}

fn recipient(key: &str) -> Result<Box<dyn Recipient>, SealError> {
    if key.contains("AGE-SECRET-KEY-") {
        return Err(SealError::PrivateKey);
    }
    if let Ok(key) = key.parse::<age::pq::Recipient>() {
        return Ok(Box::new(key));
    }
    #[expect(deprecated, reason = "Debian's age-keygen makes no other keys")]
    let read: Result<age::x25519::Recipient, _> = key.parse();
    read.map(|key| Box::new(key) as _).map_err(|_| SealError::Recipient(short_key(key)))
}

fn beginning(error: DecryptError) -> OpenError {
    match error {
        DecryptError::Io(error) if !is_damage(&error) => OpenError::Io(error),
        _ => OpenError::NoBackup,
    }
}

fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::Other)
}

fn damage(error: io::Error) -> OpenError {
    if is_damage(&error) { OpenError::Damaged } else { OpenError::Io(error) }
}

fn number(input: &mut impl Read) -> Result<u32, OpenError> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes).map_err(damage)?;
    Ok(u32::from_le_bytes(bytes))
}

fn part(input: &mut impl Read) -> Result<Zeroizing<Vec<u8>>, OpenError> {
    let length = number(input)?;
    if length > MAX_PART {
        return Err(OpenError::Damaged);
    }
    let mut bytes = Zeroizing::new(vec![0; length as usize]);
    input.read_exact(&mut bytes).map_err(damage)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;

    use super::*;

    const STATE: &[u8] = &[7; 200_000];

    fn made(to: &SealTo) -> Vec<u8> {
        let view = BackupView { index: 4, ..BackupView::default() };
        let keyring = Keyring::new([(KeyId(1), DataKey::new([1; 32]))]);
        let mut file = Vec::new();
        seal((&view, &keyring, STATE), to, &mut file).unwrap();
        file
    }

    #[expect(deprecated, reason = "such keys are the usual ones")]
    fn pair() -> (SealTo, Opener) {
        let key = age::x25519::Identity::generate();
        let text = Zeroizing::new(format!("# a comment\n{}\n", key.to_string().expose_secret()));
        (SealTo::Recipients(vec![key.to_public().to_string()]), Opener::Keys(text))
    }

    fn passphrase(text: &str) -> Opener {
        Opener::Passphrase(Zeroizing::new(text.to_owned()))
    }

    #[test]
    fn a_backup_opens_with_its_own_key_or_passphrase_only() {
        let (to, opener) = pair();
        let file = made(&to);
        let backup = open(&file[..], &opener).unwrap();
        assert_eq!((backup.view.index, &backup.state[..]), (4, STATE));
        assert_eq!(backup.keyring.get(KeyId(1)), Some(&DataKey::new([1; 32])));
        assert!(!wants_passphrase(&file[..]).unwrap());
        assert!(matches!(open(&file[..], &pair().1), Err(OpenError::WrongKeys)));
        assert!(matches!(open(&file[..], &passphrase("x")), Err(OpenError::NeedsKeys)));

        let file = made(&SealTo::Passphrase(Clear::new(&b"correct horse battery"[..])));
        assert!(wants_passphrase(&file[..]).unwrap());
        assert_eq!(open(&file[..], &passphrase("correct horse battery")).unwrap().state, STATE);
        assert!(matches!(open(&file[..], &passphrase("wrong")), Err(OpenError::WrongPassphrase)));
        assert!(matches!(open(&file[..], &opener), Err(OpenError::NeedsPassphrase)));
    }

    #[test]
    fn a_backup_that_was_cut_off_or_altered_anywhere_does_not_open() {
        let (to, opener) = pair();
        let file = made(&to);
        for length in (0..file.len()).step_by(997).chain([file.len() - 1]) {
            assert!(open(&file[..length], &opener).is_err(), "{length} of {} bytes", file.len());
        }
        for at in (0..500).step_by(7).chain((500..file.len()).step_by(4_999)).chain([file.len() - 1]) {
            let mut altered = file.clone();
            altered[at] ^= 1;
            assert!(open(&altered[..], &opener).is_err(), "byte {at}");
        }
        let mut longer = file;
        longer.push(0);
        assert!(open(&longer[..], &opener).is_err());
        assert!(matches!(open(&b"something else"[..], &opener), Err(OpenError::NoBackup)));
    }

    #[test]
    fn a_newer_format_is_refused_by_its_number() {
        let (to, opener) = pair();
        let recipients = recipients(&to).unwrap();
        let recipients = recipients.iter().map(|recipient| recipient.as_ref());
        let mut file = Vec::new();
        let mut output = Encryptor::with_recipients(recipients).unwrap().wrap_output(&mut file).unwrap();
        output.write_all(MAGIC).unwrap();
        output.write_all(&[9, 0, 0, 0, 1, 2, 3]).unwrap();
        output.finish().unwrap();
        assert!(matches!(open(&file[..], &opener), Err(OpenError::Newer(9))));
    }

    #[test]
    fn who_is_to_open_it_is_checked_before_anything_is_written() {
        let to = SealTo::Recipients(vec!["age1nobody".into()]);
        assert!(matches!(check(&to), Err(SealError::Recipient(key)) if key == "age1nobody"));
    }

    #[test]
    fn post_quantum_keys_seal_a_backup_but_not_beside_others() {
        let key = age::pq::Identity::generate();
        let public = key.to_public().to_string();
        let file = made(&SealTo::Recipients(vec![public.clone()]));
        let opener = Opener::Keys(Zeroizing::new(key.to_string().expose_secret().to_owned()));
        assert_eq!(open(&file[..], &opener).unwrap().state, STATE);
        assert!(matches!(open(&file[..], &pair().1), Err(OpenError::WrongKeys)));

        let SealTo::Recipients(mut keys) = pair().0 else { panic!("public keys") };
        keys.push(public.clone());
        assert!(matches!(check(&SealTo::Recipients(keys)), Err(SealError::MixedKeys)));
        let cut_off = check(&SealTo::Recipients(vec![public[..1_000].to_owned()])).unwrap_err().to_string();
        assert!(cut_off.contains(&public[..20]) && cut_off.len() < 200, "{cut_off}");
    }

    #[test]
    fn a_private_key_in_place_of_the_public_one_is_not_repeated() {
        let to = SealTo::Recipients(vec!["# public key: age1x\nAGE-SECRET-KEY-1HUNTER".into()]);
        let told = check(&to).unwrap_err().to_string();
        assert!(told.contains("private key") && !told.contains("HUNTER"), "{told}");
    }
}
