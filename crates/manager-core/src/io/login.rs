//! What the shell asks a login provider, and the answer.

use model::login::{LoginMethodSpec, Password, Proof};

/// The one thing that is said of a name and a password.
pub const WRONG: &str = "the name or the password is wrong";

/// A proof to be judged. It is not to be kept longer than that takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginQuestion {
    /// By whom, and how.
    pub method: LoginMethodSpec,
    /// The password of the account that searches the directory, if one does.
    pub password: Option<Password>,
    /// The proof.
    pub proof: Proof,
    /// The certificate request that came with it, PEM: a token may name its key.
    pub csr: String,
}

/// Who somebody is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    /// The name there.
    pub user: String,
    /// What tells this person from every other one there, for ever.
    pub subject: String,
    /// The groups.
    pub groups: Vec<String>,
    /// For a proof that whoever has it could bring again: what tells it from others. It is taken once.
    pub once: Option<String>,
}

/// Why a proof was not taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginRefusal {
    /// It is none; what whoever brought it may know.
    Wrong(String),
    /// It is right, but what it says of the person cannot be used; what that person may know.
    Unusable(String),
    /// Nobody could judge it; for admins.
    Unreachable(String),
}

/// What became of a proof.
pub type LoginAnswer = Result<Proven, LoginRefusal>;
