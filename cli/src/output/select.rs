//! Which rows of a list are printed, and how: `--filter KEY=VALUE` and `--format TEMPLATE`, alike for every list.
//!
//! A row has the cells of its table and the fields of its JSON; both can be named. Templates are the part of Go's that people use with
//! `docker`: fields and `json`. A whole engine for them would be larger than all of this, and none is kept well.

use serde_json::{Map, Value};

use super::table::Table;
use crate::exit::Failure;

/// What people who know `docker` call our columns.
const ALIASES: [(&str, &[&str]); 8] = [
    ("name", &["task", "host", "volume", "stack"]),
    ("names", &["name", "task"]),
    ("hostname", &["name"]),
    ("replicas", &["healthy"]),
    ("status", &["state"]),
    ("currentstate", &["state"]),
    ("error", &["note"]),
    ("type", &["kind"]),
];

/// A list: a table, and the JSON of each of its rows.
pub struct Rows {
    /// What people read.
    pub table: Table,
    /// What programs read.
    pub trees: Vec<Value>,
}

impl Rows {
    /// The places of the rows that match: all labels, and one value of every other key.
    ///
    /// # Errors
    /// A filter is no `KEY=VALUE`, or its key is not known here.
    pub fn matching(&self, filters: &[String]) -> Result<Vec<usize>, Failure> {
        let read = |filter: &String| {
            let (key, value) = filter.split_once('=').ok_or_else(|| {
                Failure::invalid(format!(
                    "--filter {filter}: write KEY=VALUE, such as name=web or label=team=mx"
                ))
            })?;
            // As roles say it: a label, or one service.
            let (key, value) = match key {
                "team" if value.contains('=') => ("label", value),
                "team" => ("name", value),
                key => (key, value),
            };
            self.knows(key).map(|()| (key.to_owned(), value.to_owned()))
        };
        let filters: Vec<(String, String)> = filters.iter().map(read).collect::<Result<_, _>>()?;
        let is_met = |place: usize| {
            filters.iter().all(|(key, value)| match &**key {
                "label" => has_label(&self.trees[place], value),
                _ => {
                    let cell = self.field(place, &[key]).map(|found| text(&found)).unwrap_or_default();
                    let mut values = filters.iter().filter(|(other, _)| other == key).map(|(_, value)| value);
                    // Scripts remove what they find, and `Web` or `r.example:5000` is another one.
                    let is_name = ["name", "host"].contains(&&*plain(key));
                    let name = cell.split(' ').next().unwrap_or_default();
                    values.any(|value| match is_name {
                        true => is_glob(name, value) || is_glob(&cell, value),
                        false => is_like(&cell, value),
                    })
                }
            })
        };
        Ok((0..self.trees.len()).filter(|place| is_met(*place)).collect())
    }

    /// A column for labels, unless the table has one.
    pub fn add_labels(&mut self) {
        if self.column("labels").is_none() {
            self.table.headings.push("LABELS".into());
            for (row, tree) in self.table.rows.iter_mut().zip(&self.trees) {
                row.push(labels(tree).map(|labels| text(&Value::Object(labels.clone()))).unwrap_or_default());
            }
        }
    }

    fn knows(&self, key: &str) -> Result<(), Failure> {
        let has = |tree| {
            if key == "label" {
                labels(tree).is_some()
            } else {
                self.column(key).is_some() || tree[key].is_string()
            }
        };
        // Nothing can be wrong about an empty list.
        if self.trees.is_empty() || self.trees.iter().any(has) {
            return Ok(());
        }
        let mut known: Vec<String> = self.table.headings.iter().map(|heading| plain(heading)).collect();
        if self.trees.iter().any(|tree| labels(tree).is_some()) {
            known.extend(["label".into(), "team".into()]);
        }
        Err(Failure::invalid(format!("--filter {key}: unknown here; known are {}", known.join(", "))))
    }

    /// The rows in these places, each as the template says.
    ///
    /// # Errors
    /// The template is none, or names a field that is not there.
    pub fn format(&self, template: &str, places: &[usize]) -> Result<String, Failure> {
        let template = template.replace("\\t", "\t").replace("\\n", "\n");
        let (is_table, template) = match (&*template, template.strip_prefix("table ")) {
            ("json", _) => (false, "{{json .}}"),
            (_, Some(template)) => (true, template),
            (template, None) => (false, template),
        };
        let pieces = parse(template)?;
        let row = |place: &usize| {
            let piece = |piece: &Piece<'_>| match piece {
                Piece::Text(text) => Ok((*text).to_owned()),
                Piece::Field { path, json } => {
                    let found = self.field(*place, path).ok_or_else(|| self.unknown(*place, path))?;
                    Ok(if *json { super::json::escaped(&found.to_string()) } else { text(&found) })
                }
            };
            pieces.iter().map(piece).collect()
        };
        let rows: Vec<String> = places.iter().map(row).collect::<Result<_, Failure>>()?;
        if !is_table {
            return Ok(rows.join("\n"));
        }
        let heading = |piece: &Piece<'_>| match piece {
            Piece::Text(text) => (*text).to_owned(),
            Piece::Field { path, .. } => match path.last().and_then(|name| self.column(name)) {
                Some(column) => self.table.headings[column].clone(),
                None => path.join(" ").to_uppercase(),
            },
        };
        let cells = |line: &str| line.split('\t').map(str::to_owned).collect::<Vec<_>>();
        let headings = cells(&pieces.iter().map(heading).collect::<String>());
        Ok(Table { headings, rows: rows.iter().map(|row| cells(row)).collect() }.to_string())
    }

    /// Where a column is, by its heading or what others call it.
    fn column(&self, name: &str) -> Option<usize> {
        let name = plain(name);
        let of = |name: &str| self.table.headings.iter().position(|heading| plain(heading) == name);
        let aliases =
            ALIASES.iter().find(|(alias, _)| *alias == name).map_or(&[][..], |(_, columns)| columns);
        of(&name).or_else(|| aliases.iter().find_map(|column| of(column)))
    }

    /// A field of a row: a cell, else one of its JSON.
    fn field(&self, place: usize, path: &[&str]) -> Option<Value> {
        if let [name] = path
            && let Some(column) = self.column(name)
        {
            return self.table.rows[place].get(column).map(|cell| cell.clone().into());
        }
        if let [name] = path
            && plain(name) == "labels"
        {
            return labels(&self.trees[place]).cloned().map(Value::Object);
        }
        let step = |tree: &Value, name: &&str| {
            let mut fields = tree.as_object()?.iter();
            fields.find(|(key, _)| plain(key) == plain(name)).map(|(_, field)| field.clone())
        };
        path.iter().try_fold(self.trees[place].clone(), |tree, name| step(&tree, name))
    }

    fn unknown(&self, place: usize, path: &[&str]) -> Failure {
        let mut known: Vec<String> =
            self.table.headings.iter().map(|heading| format!(".{}", heading.replace(' ', ""))).collect();
        known.extend(self.trees[place].as_object().into_iter().flatten().map(|(key, _)| format!(".{key}")));
        let message = format!("--format: there is no .{}; there are {}", path.join("."), known.join(", "));
        Failure::invalid(message)
    }
}

/// A part of a template.
enum Piece<'a> {
    Text(&'a str),
    /// `json`: as JSON.
    Field {
        path: Vec<&'a str>,
        json: bool,
    },
}

fn parse(template: &str) -> Result<Vec<Piece<'_>>, Failure> {
    let mut pieces = Vec::new();
    let mut rest = template;
    while let Some((before, behind)) = rest.split_once("{{") {
        let (inside, after) = behind
            .split_once("}}")
            .ok_or_else(|| Failure::invalid(format!("--format: {{{{{behind} has no end: }}}} is missing")))?;
        let inside = inside.trim();
        let (json, field) =
            inside.strip_prefix("json ").map_or((false, inside), |field| (true, field.trim()));
        let path = field.strip_prefix('.').filter(|path| !path.contains(char::is_whitespace)).ok_or_else(|| {
            let message = "--format: {{{{{inside}}}} is not known; write {{.NAME}}, {{json .}} or {{json .NAME}}, and --json for more";
            Failure::invalid(message.replace("{{{{{inside}}}}", &format!("{{{{{inside}}}}}")))
        })?;
        let path = path.split('.').filter(|name| !name.is_empty()).collect();
        pieces.extend([Piece::Text(before), Piece::Field { path, json }]);
        rest = after;
    }
    pieces.push(Piece::Text(rest));
    Ok(pieces)
}

/// `IMAGE ID`, `ImageID` and `image_id` are one name.
fn plain(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Object(fields) if fields.values().all(Value::is_string) => {
            fields.iter().map(|(key, value)| format!("{key}={}", text(value))).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

/// The labels of what a row is about, wherever that lies in it.
fn labels(tree: &Value) -> Option<&Map<String, Value>> {
    let places = ["", "/service", "/node", "/network", "/job"];
    let specs = places.iter().flat_map(|place| [format!("{place}/spec/labels"), format!("{place}/labels")]);
    let mut places = specs.chain(["/spec/job/labels".into(), "/node_spec/labels".into()]);
    places.find_map(|place| tree.pointer(&place)?.as_object())
}

fn has_label(tree: &Value, wanted: &str) -> bool {
    let (key, value) = wanted.split_once('=').map_or((wanted, None), |(key, value)| (key, Some(value)));
    let found = labels(tree).and_then(|labels| labels.get(key)).and_then(Value::as_str);
    found.is_some_and(|found| value.is_none_or(|value| value == found))
}

/// Whether a cell, its first word, or one of the things that it lists is this; `*` stands for anything.
fn is_like(cell: &str, wanted: &str) -> bool {
    let words = [cell, cell.split([' ', ',', ':']).next().unwrap_or_default()];
    words
        .into_iter()
        .chain(cell.split(", "))
        .any(|word| is_glob(&word.to_lowercase(), &wanted.to_lowercase()))
}

fn is_glob(text: &str, pattern: &str) -> bool {
    match pattern.split_once('*') {
        None => text == pattern,
        Some((begin, rest)) => text.strip_prefix(begin).is_some_and(|text| {
            text.char_indices().map(|(at, _)| at).chain([text.len()]).any(|at| is_glob(&text[at..], rest))
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rows() -> Rows {
        let mut table = Table::new(["ID", "NAME", "STATE", "IMAGE ID"]);
        table.row(["1".into(), "web".into(), "running, healthy".into(), "a1".into()]);
        table.row(["2".into(), "web-db".into(), "failed".into(), "b2".into()]);
        let tree = |team: &str| json!({ "service": { "spec": { "labels": { "team": team } } }, "late": 3 });
        Rows { table, trees: vec![tree("mx"), tree("bio")] }
    }

    fn found(filters: &[&str]) -> Vec<usize> {
        rows()
            .matching(&filters.iter().map(|filter| (*filter).to_owned()).collect::<Vec<_>>())
            .expect("known")
    }

    fn printed(template: &str) -> Result<String, String> {
        rows().format(template, &[0, 1]).map_err(|failure| failure.message)
    }

    #[test]
    fn rows_are_chosen_by_column_label_and_team() {
        assert_eq!(found(&["name=web"]), [0]);
        assert_eq!((found(&["name=Web"]), found(&["state=Failed"])), (vec![], vec![1]));
        assert_eq!(found(&["name=web*"]), [0, 1]);
        assert_eq!(found(&["name=web", "name=web-db"]), [0, 1], "one of the values of a key");
        assert_eq!(found(&["state=running"]), [0]);
        assert_eq!(found(&["label=team"]), [0, 1]);
        assert_eq!(found(&["label=team=bio", "state=running"]), Vec::<usize>::new());
        assert_eq!((found(&["team=team=mx"]), found(&["team=web-db"])), (vec![0], vec![1]));
        let failure = rows().matching(&["colour=red".into()]).expect_err("unknown").message;
        assert_eq!(failure, "--filter colour: unknown here; known are id, name, state, imageid, label, team");
    }

    #[test]
    fn templates_have_docker_s_form() {
        assert_eq!(printed("{{.Name}}\\t{{.ImageID}}").as_deref(), Ok("web\ta1\nweb-db\tb2"));
        assert_eq!(
            printed("table {{.Names}}\\t{{.late}}").as_deref(),
            Ok("NAME    LATE\nweb     3\nweb-db  3")
        );
        assert_eq!(printed("{{.Labels}}").as_deref(), Ok("team=mx\nteam=bio"));
        assert_eq!(
            printed("{{json .service.spec}}").as_deref(),
            Ok("{\"labels\":{\"team\":\"mx\"}}\n{\"labels\":{\"team\":\"bio\"}}")
        );
        assert!(printed("{{json .}}").expect("lines").starts_with("{\"late\":3"));
        assert_eq!(
            printed("{{.Nome}}").expect_err("unknown"),
            "--format: there is no .Nome; there are .ID, .NAME, .STATE, .IMAGEID, .late, .service"
        );
        assert!(
            printed("{{range .}}").expect_err("unknown").starts_with("--format: {{range .}} is not known")
        );
        assert!(printed("{{.Name").expect_err("no end").contains("}} is missing"));
    }
}
