//! The cluster's CA and data keys: issues certificates, and seals and opens secret values.

pub(crate) mod ca;
pub(crate) mod issuing;
pub(crate) mod keys;
pub(crate) mod sealing;

use seal::Keyring;

use crate::{
    Config,
    effects::Effects,
    pki::{issuing::Issuing, keys::Keys},
};

pub(crate) struct Pki {
    keys: Keys,
    issuing: Issuing,
    /// A change of the data keys is proposed and not applied yet.
    is_key_step_proposed: bool,
    /// The CA bundle that the shell has, and whether this manager needed a new certificate then.
    told_authority: Option<(String, bool)>,
    /// The CA may have changed since.
    is_authority_due: bool,
}

impl Pki {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            keys: Keys::new(config.keyring.clone(), &config.entropy),
            issuing: Issuing::default(),
            is_key_step_proposed: false,
            told_authority: None,
            is_authority_due: true,
        }
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        self.keys.ring()
    }

    /// The CA, or the managers that it has certified, may have changed.
    pub(crate) fn on_authority_changed(&mut self) {
        self.is_authority_due = true;
    }

    pub(crate) fn end_lead(&mut self, effects: &mut Effects) {
        self.is_key_step_proposed = false;
        self.end_making(effects);
        self.end_issuing(effects);
    }
}
