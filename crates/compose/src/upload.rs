//! Compose files that a client has sent to a manager.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use model::{service::container::MountSource, validate::Problem};
use spec_flags::{InputError, Source};

use crate::{Options, Stack, load::normalized, short};

/// The beginning of every path that depends on an unknown directory.
const UNKNOWN_ROOT: &str = "/(upload)";
/// Stands for the project's directory if the client names none. It is deep, so that `../` does not lead out of it.
const UNKNOWN_DIRECTORY: &str = "/(upload)/1/2/3/4/5/6/7/8";

/// The files and variables of one request. Nothing else can be read.
pub struct Upload {
    directory: PathBuf,
    files: BTreeMap<PathBuf, Vec<u8>>,
    variables: BTreeMap<String, String>,
}

impl Upload {
    /// The paths of `files` start at `directory`, which is where the project lies on the nodes.
    pub fn new(
        directory: Option<&str>,
        files: impl IntoIterator<Item = (String, Vec<u8>)>,
        variables: BTreeMap<String, String>,
    ) -> Self {
        let directory = normalized(&Path::new(UNKNOWN_DIRECTORY).join(directory.unwrap_or_default()));
        let files =
            files.into_iter().map(|(path, contents)| (normalized(&directory.join(path)), contents)).collect();
        Self { directory, files, variables }
    }

    /// Reads a stack from `compose.yaml` and the files that `docker compose` would take with it.
    ///
    /// # Errors
    /// Every mistake in the files, also a bind mount whose directory on the nodes is not known.
    pub fn stack(&self, name: &str, profiles: impl IntoIterator<Item = String>) -> Result<Stack, InputError> {
        let mut variables = self.variables.clone();
        variables.entry("PWD".to_owned()).or_insert_with(|| self.directory.display().to_string());
        let options = Options {
            name: name.to_owned(),
            profiles: profiles.into_iter().collect(),
            variables,
            ..Options::default()
        };
        let stack = crate::read(&options, self).map_err(without_unknown_directory)?;
        let specs = stack
            .services
            .iter()
            .map(|it| (&it.name, it))
            .chain(stack.crons.iter().map(|it| (&it.name, &*it.job)));
        let mounts = specs
            .flat_map(|(name, spec)| spec.template.container.mounts.iter().map(move |mount| (name, mount)));
        let relative = mounts.filter(|(_, mount)| matches!(&mount.source, MountSource::Bind(path) if Path::new(path).starts_with(UNKNOWN_ROOT)));
        let problems = Vec::from_iter(relative.map(|(service, mount)| {
            let why = format!("the directory mounted at {} is relative; write its absolute path, or give the project's directory", mount.target);
            Problem::invalid(format!("services.{}.volumes", short(service, name)), why)
        }));
        if problems.is_empty() { Ok(stack) } else { Err(problems.into()) }
    }

    fn file(&self, path: &Path) -> Option<&Vec<u8>> {
        self.files.get(&normalized(&self.directory.join(path)))
    }
}

/// Names files as the client has named them.
fn without_unknown_directory(error: InputError) -> InputError {
    let plain = |text: &str| text.replace(&format!("{UNKNOWN_DIRECTORY}/"), "");
    let problem = |it: &Problem| match it.to_string().contains(UNKNOWN_ROOT) {
        true => Problem::invalid(plain(&it.path), plain(it.message.as_str())),
        false => it.clone(),
    };
    InputError {
        message: plain(&error.message),
        problems: error.problems.iter().map(problem).collect(),
        ..error
    }
}

impl Source for Upload {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.file(path).cloned().ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, "it is not among the files of the request")
        })
    }

    fn may_exist(&self, path: &Path) -> bool {
        self.file(path).is_some()
    }

    fn files_below(&self, directory: &Path) -> Option<io::Result<BTreeMap<PathBuf, bool>>> {
        let directory = normalized(&self.directory.join(directory));
        let below = self.files.iter().filter(|(path, _)| **path != directory);
        // An upload has no modes.
        let files = below.filter_map(|(path, text)| {
            Some((path.strip_prefix(&directory).ok()?.to_owned(), text.starts_with(b"#!")))
        });
        Some(BTreeMap::from_iter(files)).filter(|files| !files.is_empty()).map(Ok)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned().or_else(|| (name == "HOME").then(|| UNKNOWN_DIRECTORY.to_owned()))
    }

    fn working_directory(&self) -> PathBuf {
        self.directory.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(directory: Option<&str>, files: &[(&str, &str)]) -> Result<Stack, InputError> {
        let files = files.iter().map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()));
        Upload::new(directory, files, [("TAG".to_owned(), "2".to_owned())].into()).stack("shop", [])
    }

    #[test]
    fn variables_overrides_and_secrets_come_from_the_request() {
        let compose = "services: { web: { image: 'web:${TAG}', env_file: conf/web.env, secrets: [pw] } }\nsecrets: { pw: { file: ./pw.txt } }";
        let over = "services: { web: { environment: { B: '${B}' } } }";
        let files = [
            ("compose.yaml", compose),
            ("compose.override.yaml", over),
            (".env", "B=2"),
            ("./conf/web.env", "A=1"),
            ("pw.txt", "secret"),
        ];
        let stack = read(None, &files).unwrap();
        let container = &stack.services[0].template.container;
        assert_eq!(container.image, "web:2");
        assert_eq!(container.env, [("A".into(), "1".into()), ("B".into(), "2".into())].into());
        assert_eq!(stack.files[0].value, b"secret");
    }

    #[test]
    fn no_key_reads_the_files_or_variables_of_this_process() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            directory.path().join(name).display().to_string()
        };
        let (env, yaml) = (file("a.env", "A=1"), file("a.yaml", "services: { a: { image: 'a:1' } }"));
        let spec = file("a.toml", "name = 'shop_web'\n[template.container]\nimage = 'a:1'");
        for (key, top) in [
            (format!("env_file: {env}"), String::new()),
            (format!("env_file: [{{ path: {env}, format: raw }}]"), String::new()),
            (format!("label_file: {env}"), String::new()),
            (format!("extends: {{ file: {yaml}, service: a }}"), String::new()),
            (format!("x-orch: {{ env-file: {env} }}"), String::new()),
            (format!("x-orch: {{ file: {spec} }}"), String::new()),
            ("x-orch: { env: PATH }".to_owned(), String::new()),
            ("init: true".to_owned(), format!("include: [{yaml}]")),
            ("secrets: [a]".to_owned(), format!("secrets: {{ a: {{ file: {env} }} }}")),
            ("secrets: [a]".to_owned(), "secrets: { a: { environment: PATH } }".to_owned()),
        ] {
            let text = format!("services: {{ web: {{ image: 'web:1', {key} }} }}\n{top}");
            let options = Options {
                files: vec![file("compose.yaml", &text).into()],
                name: "shop".into(),
                variables: [("PATH".into(), "/bin".into())].into(),
                ..Options::default()
            };
            crate::read(&options, &spec_flags::Local).expect(&text);
            assert!(read(None, &[("compose.yaml", &text)]).is_err(), "{text}");
        }
    }

    #[test]
    fn a_relative_bind_mount_needs_the_directory() {
        for path in ["./data", "../../data", "~/data", "${PWD}/data"] {
            let text = format!("services: {{ db: {{ image: 'db:1', volumes: ['{path}:/data'] }} }}");
            assert_eq!(
                read(None, &[("compose.yaml", &text)]).unwrap_err().problems[0].path,
                "services.db.volumes"
            );
        }
        let text = "services: { db: { image: 'db:1', volumes: ['./data:/data'] } }";
        let stack = read(Some("/srv/shop"), &[("compose.yaml", text)]).unwrap();
        assert_eq!(
            stack.services[0].template.container.mounts[0].source,
            MountSource::Bind("/srv/shop/data".into())
        );
    }
}
