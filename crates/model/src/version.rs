//! Which versions of the daemons work together.
//!
//! Versions are compared by major and minor number. A patch release changes no message and no stored
//! format, so a daemon that lacks only a patch pauses nothing and is not outdated.

/// The oldest release that may run in the same cluster as this one.
pub const OLDEST_SUPPORTED: MinorVersion = MinorVersion { major: 0, minor: 3 };

/// The major and minor number of a semantic version, ordered numerically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MinorVersion {
    major: u64,
    minor: u64,
}

impl MinorVersion {
    /// Parses a version such as `0.4.1` or `0.4.0-rc1`. Returns `None` for any other text, including
    /// the empty version of a daemon that has not reported yet.
    pub fn parse(version: &str) -> Option<Self> {
        let mut numbers = version.split('.');
        Some(Self { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? })
    }

    /// Whether `version` is known and belongs to an earlier release than this one.
    pub fn is_newer_than(self, version: &str) -> bool {
        Self::parse(version).is_some_and(|other| other < self)
    }
}

impl std::fmt::Display for MinorVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Whether two versions differ by their patch number at most.
pub fn is_same_release(one: &str, other: &str) -> bool {
    one == other || MinorVersion::parse(one).is_some_and(|one| Some(one) == MinorVersion::parse(other))
}

/// Whether a daemon of this version is too old to run in the same cluster as this release.
pub fn is_unsupported(version: &str) -> bool {
    OLDEST_SUPPORTED.is_newer_than(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_number_and_ignore_the_patch() {
        let managers = MinorVersion::parse("0.10.2").expect("a version");
        for older in ["0.9.9", "0.3.0", "0.9.0-rc1"] {
            assert!(managers.is_newer_than(older), "{older}");
        }
        for other in ["0.10.0", "0.10.0-rc1", "0.10.2+site1", "0.11.0", "1.0.0", "", "dev"] {
            assert!(!managers.is_newer_than(other), "{other}");
        }
    }

    #[test]
    fn releases_before_0_3_are_unsupported() {
        assert!(is_unsupported("0.1.0") && is_unsupported("0.2.9"));
        assert!(!is_unsupported("0.3.0") && !is_unsupported("0.20.0") && !is_unsupported(""));
    }
}
