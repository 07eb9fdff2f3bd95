//! A reason together with its words.

use std::{cell::Cell, cmp::Ordering, collections::BTreeMap, fmt, sync::Arc};

use super::{
    reasons::{Reason, ReasonCode},
    value::Value,
};

/// Makes a [`Message`] from a [`Reason`] and its fields, which are copied. A text field takes anything
/// that implements `Display`.
///
/// ```
/// let name = "web";
/// let message = model::message!(NotFound { kind: "service", name });
/// assert!(message.is(model::status::ReasonCode::NotFound));
/// ```
#[macro_export]
macro_rules! message {
    ($name:ident $({ $($field:ident $(: $value:expr)?),* $(,)? })?) => {
        $crate::status::Message::from($crate::status::Reason::$name {
            $($($field: $crate::message!(@field $field $($value)?)),*)?
        })
    };
    (@field $field:ident) => { $crate::status::FieldValue::of(&$field) };
    (@field $field:ident $value:expr) => { $crate::status::FieldValue::of(&$value) };
}

/// A [`Reason`] for programs with its words for people, or nothing. It reads as
/// `reason: cause; note; note`, and the cause and the notes are messages too.
///
/// The words are fixed when the message is made and are stored with it, because an earlier release
/// in the cluster knows only them. For the same reason messages are equal when their words are: a
/// manager that has stored a message without its reason must see the same changes as the others.
#[derive(Clone, Default)]
pub struct Message(Option<Arc<Parts>>);

pub(super) struct Parts {
    /// The words of the whole message.
    pub(super) text: String,
    pub(super) reason: Arc<Reason>,
    pub(super) cause: Message,
    /// None of them has notes itself.
    pub(super) notes: Vec<Message>,
}

const BEFORE_NOTE: &str = "; ";
/// A value is in the words of each message around it, and in its field.
const FIELDS_PER_WORDS: usize = 8;

impl Message {
    /// The message that says nothing.
    pub const NONE: Self = Self(None);

    pub(super) fn of(parts: Parts) -> Self {
        Self((!parts.text.is_empty()).then(|| Arc::new(parts)))
    }

    /// A sentence that an earlier release has written, with the reason that it stands for.
    pub(crate) fn translated(text: &str, meaning: Option<&Self>) -> Self {
        let unknown = || Arc::new(Reason::from_parts(String::new(), BTreeMap::new()));
        let reason = meaning.and_then(Self::contents).map_or_else(unknown, |parts| parts.reason.clone());
        Self::of(Parts { text: text.into(), reason, cause: Self::NONE, notes: Vec::new() })
    }

    pub(super) fn contents(&self) -> Option<&Parts> {
        self.0.as_deref()
    }

    /// Whether the message says nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The message, unless it is empty.
    pub fn some(&self) -> Option<&Self> {
        Some(self).filter(|message| !message.is_empty())
    }

    /// The words, to be shown to a person.
    pub fn as_str(&self) -> &str {
        self.contents().map_or("", |parts| &parts.text)
    }

    /// The first reason.
    pub fn reason(&self) -> Option<&Reason> {
        self.contents().map(|parts| &*parts.reason)
    }

    /// Whether the first reason is this one.
    pub fn is(&self, code: ReasonCode) -> bool {
        self.reason().is_some_and(|reason| reason.code() == code)
    }

    /// Whether this reason is anywhere in the message: also in a field, the cause or a note.
    pub fn has(&self, code: ReasonCode) -> bool {
        self.reasons().iter().any(|reason| reason.code() == code)
    }

    /// Whether an object cannot be removed because a rollback, or a task of an earlier release, needs it.
    pub fn is_kept_for_rollback(&self) -> bool {
        use ReasonCode::{ItemKeptForRelease, ItemKeptForRollback, NetworkKeptForRollback};
        [ItemKeptForRelease, ItemKeptForRollback, NetworkKeptForRollback]
            .into_iter()
            .any(|code| self.has(code))
    }

    /// All reasons in the message, the first one first.
    pub fn reasons(&self) -> Vec<&Reason> {
        let Some(Parts { reason, cause, notes, .. }) = self.contents() else { return Vec::new() };
        let mut all = vec![&**reason];
        reason.visit(&mut |_, field| all.extend(field.messages().iter().flat_map(Self::reasons)));
        all.extend([cause].into_iter().chain(notes).flat_map(Self::reasons));
        all
    }

    /// The values of the text fields of all reasons in the message.
    pub fn values(&self) -> Vec<String> {
        let mut values = Vec::new();
        for reason in self.reasons() {
            reason.visit(&mut |_, field| {
                if let Value::Text(text) = field.to_value() {
                    values.push(text);
                }
            });
        }
        values
    }

    /// Appends a cause, if there is one.
    #[must_use]
    pub fn because(self, cause: impl Into<Self>) -> Self {
        let cause = cause.into();
        let Some(own) = self.contents() else { return cause };
        if cause.is_empty() {
            return self;
        }
        let (text, mut notes) = (format!("{}: {cause}", own.text), own.notes.clone());
        let cause = match notes.pop() {
            Some(last) => {
                notes.push(last.because(cause));
                own.cause.clone()
            }
            None => own.cause.clone().because(cause),
        };
        Self::of(Parts { text, reason: own.reason.clone(), cause, notes })
    }

    /// Appends a note, such as the next step, if there is one.
    #[must_use]
    pub fn and(self, note: impl Into<Self>) -> Self {
        let note = note.into();
        let Some(own) = self.contents() else { return note };
        if note.is_empty() {
            return self;
        }
        let notes = own.notes.iter().cloned().chain(note.parts()).collect();
        let text = format!("{}{BEFORE_NOTE}{note}", own.text);
        Self::of(Parts { text, reason: own.reason.clone(), cause: own.cause.clone(), notes })
    }

    /// The first message, with the others as its notes.
    pub fn join(messages: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        messages.into_iter().fold(Self::NONE, Self::and)
    }

    /// The message without its notes, and then each note: the opposite of [`join`](Self::join).
    pub fn parts(&self) -> Vec<Self> {
        let Some(own) = self.contents() else { return Vec::new() };
        let without = |text: &'_ str, note: &Self| {
            Some(text.strip_suffix(note.as_str())?.strip_suffix(BEFORE_NOTE)?.len())
        };
        let end =
            own.notes.iter().rev().try_fold(own.text.len(), |end, note| without(&own.text[..end], note));
        let Some(end) = end.filter(|_| !own.notes.is_empty()) else { return vec![self.clone()] };
        let (text, reason, cause) = (own.text[..end].to_owned(), own.reason.clone(), own.cause.clone());
        let first = Self::of(Parts { text, reason, cause, notes: Vec::new() });
        [first].into_iter().chain(own.notes.iter().cloned()).collect()
    }

    /// The message with other values in its text fields, and words to match. `edit` gets a field's
    /// reason, name and value; for a sentence of an earlier release, the name is empty.
    #[must_use]
    pub(crate) fn with_fields(&self, edit: &impl Fn(ReasonCode, &str, &str) -> String) -> Self {
        let edited = |part: &Self| {
            let own = part.contents()?;
            let (code, mut fields) = (own.reason.code(), BTreeMap::new());
            own.reason.visit(&mut |name, field| {
                let value = match field.to_value() {
                    Value::Text(text) => Value::Text(edit(code, name, &text)),
                    Value::Message(message) => Value::Message(message.with_fields(edit)),
                    Value::List(all) => Value::List(all.iter().map(|one| one.with_fields(edit)).collect()),
                    other @ (Value::Number(_) | Value::Flag(_)) => other,
                };
                fields.insert(name.to_owned(), value);
            });
            let reason = Reason::from_parts(own.reason.name().to_owned(), fields);
            let first = words(own.reason.to_string());
            // Other words than today's, as from another release or after a cut, cannot be put together again.
            Some(match own.text == first || (!own.cause.is_empty() && own.text.starts_with(&first)) {
                true => Self::from(reason).because(own.cause.with_fields(edit)),
                false => {
                    let (text, cause) = (edit(code, "", &own.text), own.cause.with_fields(edit));
                    Self::of(Parts { text, reason: Arc::new(reason), cause, notes: Vec::new() })
                }
            })
        };
        Self::join(self.parts().iter().map(edited))
    }

    /// The message with at most `max` bytes of words. Fields that are out of all proportion to that
    /// are dropped, so that no agent can fill the state with them.
    #[must_use]
    pub fn clipped(&self, max: usize) -> Self {
        let is_small = self.size() <= max * FIELDS_PER_WORDS;
        let Some(own) = self.contents().filter(|own| own.text.len() > max || !is_small) else {
            return self.clone();
        };
        let text = own.text[..own.text.floor_char_boundary(max)].to_owned();
        Self::of(match is_small {
            true => {
                Parts { text, reason: own.reason.clone(), cause: own.cause.clone(), notes: own.notes.clone() }
            }
            false => {
                let name = own.reason.name();
                let reason =
                    Reason::from_parts(name[..name.floor_char_boundary(max)].to_owned(), BTreeMap::new());
                Parts { text, reason: Arc::new(reason), cause: Self::NONE, notes: Vec::new() }
            }
        })
    }

    /// About the bytes that the message takes when it is stored, for bounds.
    pub fn size(&self) -> usize {
        /// The keys of a message, or the head of a value.
        const OVERHEAD: usize = 16;
        let Some(Parts { text, reason, cause, notes }) = self.contents() else { return 0 };
        let mut size = OVERHEAD + text.len() + reason.name().len();
        reason.visit(&mut |name, field| {
            size += name.len() + field.to_value().size() + 2;
        });
        size + cause.size() + notes.iter().map(Self::size).sum::<usize>()
    }
}

impl From<Reason> for Message {
    fn from(reason: Reason) -> Self {
        let text = words(reason.to_string());
        Self::of(Parts { text, reason: Arc::new(reason), cause: Self::NONE, notes: Vec::new() })
    }
}

impl From<&Self> for Message {
    fn from(message: &Self) -> Self {
        message.clone()
    }
}

impl<M: Into<Self>> From<Option<M>> for Message {
    fn from(message: Option<M>) -> Self {
        message.map(M::into).unwrap_or_default()
    }
}

impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Message {}

impl PartialOrd for Message {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Message {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Shows reasons and fields in place of words: `Reason(field=value): Cause; Note`.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Parts { text, reason, cause, notes }) = self.contents() else { return f.write_str("-") };
        if reason.name().is_empty() {
            return write!(f, "{text:?}");
        }
        let mut fields = Vec::new();
        reason.visit(&mut |name, field| {
            fields.extend((!field.is_empty()).then(|| format!("{name}={}", field.to_value())));
        });
        f.write_str(reason.name())?;
        if !fields.is_empty() {
            write!(f, "({})", fields.join(", "))?;
        }
        cause.some().into_iter().try_for_each(|cause| write!(f, ": {cause:?}"))?;
        notes.iter().try_for_each(|note| write!(f, "{BEFORE_NOTE}{note:?}"))
    }
}

thread_local! {
    static SCRAMBLED: Cell<bool> = const { Cell::new(false) };
}

/// Makes the words of all messages unreadable on this thread, or readable again. The simulator and
/// the script tests run so, which proves that no decision depends on words.
pub fn scramble_messages(scrambled: bool) {
    SCRAMBLED.set(scrambled);
}

/// The text, or a permutation of its letters, digits and punctuation while messages are scrambled.
/// Lengths stay, and different texts stay different.
pub(crate) fn words(text: String) -> String {
    if !SCRAMBLED.get() {
        return text;
    }
    let shift = |letter: char| match letter {
        ' '..='~' => char::from(b' ' + (letter as u8 - b' ' + 13) % 95),
        other => other,
    };
    text.chars().map(shift).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn not_found(name: &str) -> Message {
        message!(NotFound { kind: "service", name })
    }

    #[test]
    fn a_message_keeps_the_reasons_of_its_cause_and_notes() {
        let first = not_found("a").because(message!(PullingImage));
        let whole = first.clone().and(not_found("b")).and(Message::NONE).because(Message::NONE);
        assert!(whole.is(ReasonCode::NotFound) && !whole.is(ReasonCode::PullingImage));
        assert!(whole.has(ReasonCode::PullingImage));
        assert_eq!(whole.parts(), [first, not_found("b")]);
        assert_eq!(Message::join(whole.parts()), whole);
        assert_eq!(
            format!("{whole:?}"),
            "NotFound(kind=service, name=a): PullingImage; NotFound(kind=service, name=b)"
        );
    }

    #[test]
    fn scrambling_changes_every_word_and_no_reason() {
        let plain = not_found("web");
        scramble_messages(true);
        let scrambled = not_found("web");
        assert_ne!(scrambled, not_found("db"));
        scramble_messages(false);
        assert!(plain.as_str().split(' ').all(|word| !scrambled.as_str().contains(word)), "{scrambled}");
        assert_eq!(format!("{plain:?}"), format!("{scrambled:?}"));
    }
}
