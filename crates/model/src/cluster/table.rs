//! The objects of one kind in the cluster's record.

use std::{ops::Deref, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An object that a [`Table`] holds.
pub trait Row: Clone {
    /// The name by which the table is sorted.
    fn name(&self) -> &str;
}

/// Objects sorted by name. Copies share their rows until one of them changes. A table remembers the
/// names of the rows that were changed, until the store [takes](Self::take_changes) them.
///
/// It is stored as the list of its rows.
#[derive(Debug, Clone)]
pub struct Table<T> {
    rows: Arc<Vec<T>>,
    changed: Vec<String>,
}

impl<T: Row> Table<T> {
    /// Whether the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The row with this name.
    pub fn named(&self, name: &str) -> Option<&T> {
        self.rows.get(self.rows.partition_point(|row| row.name() < name)).filter(|row| row.name() == name)
    }

    /// The first row that matches, to be changed. Its name must stay.
    pub fn find_mut(&mut self, matches: impl Fn(&T) -> bool) -> Option<&mut T> {
        let position = self.rows.iter().position(matches)?;
        self.changed.push(self.rows[position].name().to_owned());
        Arc::make_mut(&mut self.rows).get_mut(position)
    }

    /// All rows that match, to be changed. Their names must stay.
    pub fn filter_mut(&mut self, matches: impl Fn(&T) -> bool) -> Vec<&mut T> {
        if !self.rows.iter().any(&matches) {
            return Vec::new();
        }
        let rows: Vec<&mut T> = Arc::make_mut(&mut self.rows).iter_mut().filter(|row| matches(row)).collect();
        self.changed.extend(rows.iter().map(|row| row.name().to_owned()));
        rows
    }

    /// Adds a row, after any others of the same name.
    pub fn insert(&mut self, row: T) {
        let position = self.rows.partition_point(|other| other.name() <= row.name());
        self.changed.push(row.name().to_owned());
        Arc::make_mut(&mut self.rows).insert(position, row);
    }

    /// Removes the row with this name. Returns whether there was one.
    pub fn remove(&mut self, name: &str) -> bool {
        let before = self.rows.len();
        self.retain(|row| row.name() != name);
        self.rows.len() < before
    }

    /// Removes the rows that do not match.
    pub fn retain(&mut self, stays: impl Fn(&T) -> bool) {
        if !self.rows.iter().all(&stays) {
            let removed = Arc::make_mut(&mut self.rows).extract_if(.., |row| !stays(row));
            self.changed.extend(removed.map(|row| row.name().to_owned()));
        }
    }

    /// The names of the rows that were added, changed or removed since the last call, each once.
    pub fn take_changes(&mut self) -> Vec<String> {
        let mut names = std::mem::take(&mut self.changed);
        names.sort_unstable();
        names.dedup();
        names
    }
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: Arc::default(), changed: Vec::new() }
    }
}

impl<T> Deref for Table<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.rows
    }
}

impl<T: Eq> PartialEq for Table<T> {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl<T: Eq> Eq for Table<T> {}

impl<T: Row> From<Vec<T>> for Table<T> {
    fn from(mut rows: Vec<T>) -> Self {
        rows.sort_by(|one, other| one.name().cmp(other.name()));
        Self { rows: Arc::new(rows), changed: Vec::new() }
    }
}

impl<T: Serialize> Serialize for Table<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.rows.serialize(serializer)
    }
}

impl<'de, T: Row + Deserialize<'de>> Deserialize<'de> for Table<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Row for (&'static str, u32) {
        fn name(&self) -> &str {
            self.0
        }
    }

    #[test]
    fn a_table_stays_sorted_and_names_what_has_changed() {
        let mut table = Table::from(vec![("web", 1), ("db", 1), ("cache", 1)]);
        let copy = table.clone();
        table.insert(("proxy", 1));
        table.find_mut(|row| row.0 == "db").unwrap().1 = 2;
        assert!(table.remove("cache") && !table.remove("queue"));
        assert_eq!(*table, [("db", 2), ("proxy", 1), ("web", 1)]);
        assert_eq!((table.named("proxy"), table.named("pro")), (Some(&("proxy", 1)), None));
        assert_eq!(table.take_changes(), ["cache", "db", "proxy"]);
        assert!(table.take_changes().is_empty());
        assert_eq!(copy.named("db"), Some(&("db", 1)));
    }
}
