//! Reads what people declare: [`documents`] of any kinds, and each [`policy`]. Services, jobs and crons from flags
//! are in the crate [`spec_flags`].

pub mod documents;
pub mod policy;

#[cfg(test)]
mod tests;
