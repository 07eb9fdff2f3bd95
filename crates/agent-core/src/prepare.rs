//! Getting one attempt to its start: which image, how many tries, and when the node gives up on it.

use std::{borrow::Cow, sync::Arc, time::Duration};

use model::{
    message,
    node::session::{Assignment, FetchWish},
    registry::{DefaultRegistry, tells_registry, where_from},
    service::{ImagePin, container::PullPolicy},
    status::Message,
};

use crate::{
    engine::{EngineError, EngineErrorKind},
    pulls::Begun,
};

/// Pulls that may fail before the task is rejected; a registry may be restarting.
const PULL_TRIES: u32 = 5;
/// Creates and starts that may fail; a port may be on its way out with the task before.
const START_TRIES: u32 = 5;
/// The pause after the first failure; it doubles.
const PULL_PAUSE: Duration = Duration::from_secs(1);
/// A manager that comes back is not waited for much longer than this.
const LONGEST_PULL_PAUSE: Duration = Duration::from_secs(30);
/// As [`PULL_PAUSE`], for creates and starts.
const START_PAUSE: Duration = Duration::from_millis(250);
/// Between two looks whether somebody else's container has let go of a volume.
const VOLUME_PAUSE: Duration = Duration::from_secs(2);

/// How far the preparation of the present attempt has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Prepare {
    /// The image that the attempt before ran, by the engine's id; empty where there was none.
    ran: Arc<str>,
    /// The pull has failed, and [`ran`](Self::ran) is tried in its place.
    falls_back: bool,
    /// Which of [`candidates`](Self::candidates) to try.
    pub candidate: usize,
    /// The image was pulled for this attempt.
    pub pulled: bool,
    /// The image is not there: pull before the next try.
    pub missing: bool,
    /// A create may have happened without an answer: look by name before the next try.
    pub name_doubted: bool,
    /// How the last pull began.
    pub begun: Begun,
    pulls: u32,
    /// Pulls without a manager's leave that a registry refused.
    refused_alone: u32,
    starts: u32,
}

/// What to do after a failure.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Try again after a pause.
    Retry(Duration),
    /// Give up, for this reason.
    Reject(Message),
}

/// An image that is to be on this node: as it was declared, and with what is known of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Image<'a> {
    name: &'a str,
    pull: PullPolicy,
    pin: Option<&'a ImagePin>,
    ids: &'a [String],
    registry: &'a DefaultRegistry,
}

impl<'a> Image<'a> {
    /// The image of a task.
    pub(crate) fn of(assignment: &'a Assignment) -> Self {
        let Assignment { container, pin, ids, registry, .. } = assignment;
        Self { name: &container.image, pull: container.pull, pin: pin.as_ref(), ids, registry }
    }

    /// An image that managers want before a task comes.
    pub(crate) fn wished(wish: &'a FetchWish) -> Self {
        let FetchWish { image, pull, pin, ids, registry, .. } = wish;
        Self { name: image, pull: *pull, pin: pin.as_ref(), ids, registry }
    }

    /// The names under which the engine may have it, best first.
    pub(crate) fn names(self) -> Vec<Cow<'a, str>> {
        let name = Cow::Borrowed(self.name);
        match self.pin {
            Some(ImagePin::Digest(digest)) if self.pull != PullPolicy::Never => vec![digest.into()],
            Some(ImagePin::Digest(pin)) => vec![pin.into(), name],
            // Each image store has an id of its own for the same image; where none is known yet,
            // the tag is what there is.
            Some(ImagePin::LocalId(pin)) => {
                let ids = std::iter::once(pin).chain(self.ids).map(Cow::from);
                ids.chain([name]).collect()
            }
            None => {
                let other = self.pullable().filter(|full| *full != name);
                std::iter::once(name).chain(other).collect()
            }
        }
    }

    /// What to ask a registry for; `None`: it is on this node or nowhere.
    pub(crate) fn pullable(self) -> Option<Cow<'a, str>> {
        match self.pin {
            _ if self.pull == PullPolicy::Never => None,
            Some(ImagePin::Digest(digest)) => Some(digest.into()),
            // Nodes have it and its name tells no registry: what one has under that name is another
            // image.
            Some(ImagePin::LocalId(_)) if !tells_registry(self.name) => None,
            Some(ImagePin::LocalId(_)) | None => self.registry.complete(self.name),
        }
    }

    /// Whether what a registry says now counts, whatever is here.
    pub(crate) fn is_always_pulled(self) -> bool {
        self.pull == PullPolicy::Always
            && self.pin.is_none()
            && !self.has_digest()
            && self.pullable().is_some()
    }

    fn has_digest(self) -> bool {
        matches!(self.pin, Some(ImagePin::Digest(_))) || self.name.contains('@')
    }

    /// Why it cannot be fetched, if it is not here and not [`pullable`](Self::pullable).
    pub(crate) fn why_not(self) -> Message {
        if self.pull == PullPolicy::Never {
            message!(PullPolicyNever)
        } else if self.name.starts_with("sha256:") {
            message!(ImageIdNotPullable)
        } else if self.registry.host().is_some() {
            message!(ImageInNoRegistry)
        } else {
            message!(ImageWithoutRegistry { advice: where_from(self.name) })
        }
    }

    /// The node lacks an image that cannot be pulled.
    fn not_here(self, image: &str) -> Message {
        message!(ImageNotOnNode { image, why: self.why_not() })
    }
}

impl Prepare {
    /// The preparation of an attempt that follows one which ran this image.
    pub(crate) fn again(ran: &Arc<str>) -> Self {
        Self { ran: ran.clone(), ..Self::default() }
    }

    /// The names to create with, best first. A tag that means what this node has may have been
    /// moved since the attempt before.
    fn candidates<'a>(&'a self, assignment: &'a Assignment) -> Vec<Cow<'a, str>> {
        let image = Image::of(assignment);
        let local = matches!(image.pin, Some(ImagePin::LocalId(_))) && image.pull != PullPolicy::Always;
        let ran = Some(Cow::Borrowed(&*self.ran)).filter(|ran| local && !ran.is_empty());
        ran.into_iter().chain(image.names()).collect()
    }

    /// Whether a pull comes before the create.
    pub(crate) fn needs_pull(&self, assignment: &Assignment) -> bool {
        match assignment.container.pull {
            // Since it was missed, it may have been pinned to a node's image, or lost its registry.
            _ if Image::of(assignment).pullable().is_none() => false,
            // No registry has anything else under a digest, and this one may be down.
            PullPolicy::Always if Image::of(assignment).has_digest() => self.missing,
            PullPolicy::Always => !self.pulled,
            PullPolicy::Missing => self.missing,
            PullPolicy::Never => false,
        }
    }

    /// The name to create with.
    pub(crate) fn image(&self, assignment: &Assignment) -> String {
        if self.falls_back {
            return self.ran.to_string();
        }
        let mut candidates = self.candidates(assignment);
        candidates.swap_remove(self.candidate.min(candidates.len() - 1)).into_owned()
    }

    /// The image came.
    pub(crate) fn pulled(&mut self, assignment: &Assignment) {
        self.pulled = true;
        self.missing = false;
        self.candidate = self.candidates(assignment).len() - 1;
    }

    /// The pull failed. `alone`: no manager would start the task elsewhere.
    pub(crate) fn pull_failed(
        &mut self,
        assignment: &Assignment,
        error: &EngineError,
        alone: bool,
    ) -> Failure {
        // `docker rmi --force` takes only the names of an image that a container runs.
        let may_be_here = Image::of(assignment).has_digest() && !self.ran.is_empty();
        if may_be_here && error.kind != EngineErrorKind::Unavailable {
            (self.falls_back, self.missing) = (true, false);
            return Failure::Retry(Duration::ZERO);
        }
        let image = Image::of(assignment).pullable().unwrap_or_else(|| (&assignment.container.image).into());
        let message = message!(ImageUnavailable { image }).because(error.to_message());
        if self.begun.explains(error) {
            self.refused_alone += 1;
            return Failure::Retry(pull_pause(self.refused_alone));
        }
        self.pulls += u32::from(error.kind != EngineErrorKind::Unavailable);
        match error.kind {
            EngineErrorKind::Unavailable => Failure::Retry(PULL_PAUSE),
            _ if alone => Failure::Retry(pull_pause(self.pulls)),
            EngineErrorKind::ImageMissing | EngineErrorKind::NotFound | EngineErrorKind::Invalid => {
                Failure::Reject(message)
            }
            // No registry knew it when it was pinned; asking once more is enough.
            _ if matches!(assignment.pin, Some(ImagePin::LocalId(_))) => Failure::Reject(message),
            _ if self.pulls >= PULL_TRIES => Failure::Reject(message),
            _ => Failure::Retry(pull_pause(self.pulls)),
        }
    }

    /// The engine does not have the image under the name that was tried.
    pub(crate) fn image_missing(&mut self, assignment: &Assignment) -> Failure {
        let image = &assignment.container.image;
        if std::mem::take(&mut self.falls_back) {
            (self.ran, self.missing) = (Arc::default(), true);
            return Failure::Retry(PULL_PAUSE);
        }
        if self.candidate + 1 < self.candidates(assignment).len() {
            self.candidate += 1;
            return Failure::Retry(Duration::ZERO);
        }
        self.starts += 1;
        let wanted = Image::of(assignment);
        match wanted.pullable() {
            None => Failure::Reject(wanted.not_here(image)),
            Some(_) if self.starts >= START_TRIES => Failure::Reject(message!(ImageGoneAfterPull { image })),
            Some(_) => {
                self.missing = true;
                self.pulled = false;
                Failure::Retry(Duration::ZERO)
            }
        }
    }

    /// A create or a start failed for another reason.
    pub(crate) fn start_failed(&mut self, error: &EngineError) -> Failure {
        self.starts += 1;
        match error.kind {
            EngineErrorKind::MountMissing
            | EngineErrorKind::BindMissing
            | EngineErrorKind::DeviceUnavailable
            | EngineErrorKind::Invalid => Failure::Reject(error.to_message()),
            EngineErrorKind::Unavailable => {
                self.starts -= 1;
                Failure::Retry(START_PAUSE)
            }
            EngineErrorKind::InUse => {
                self.starts -= 1;
                Failure::Retry(VOLUME_PAUSE)
            }
            _ if self.starts >= START_TRIES => Failure::Reject(error.to_message()),
            _ => Failure::Retry(START_PAUSE * (1 << (self.starts - 1))),
        }
    }
}

/// After so many failures in a row.
pub(crate) fn pull_pause(failures: u32) -> Duration {
    let doubled = 1u32.checked_shl(failures.saturating_sub(1)).unwrap_or(u32::MAX);
    PULL_PAUSE.saturating_mul(doubled).min(LONGEST_PULL_PAUSE)
}
