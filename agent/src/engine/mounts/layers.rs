//! Where a path of a container leads. Its files are in layers, of which only the uppermost, its own, is read later: a link of the image,
//! such as `/opt/tomcat` to `/opt/apache-tomcat-10.1`, lies in a layer below and would be missed there.

use std::{
    collections::VecDeque,
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    path::{Component, Path, PathBuf},
};

use bollard::models::ContainerInspectResponse;
use rustix::{
    fs::{FileType, OFlags, fstat, readlinkat},
    io::Result,
};

use crate::kept::file::open_without_links;

/// Links on the way, as the kernel bounds them.
const MAX_LINKS: u32 = 40;

/// The layers of a container's files, the uppermost first.
pub(in crate::engine) struct Layers(Vec<PathBuf>);

impl Layers {
    /// None where neither the engine's storage driver says it nor the kernel.
    pub fn of(container: &ContainerInspectResponse) -> Self {
        let data = container.graph_driver.as_ref().map(|driver| &driver.data);
        let lists = ["UpperDir", "LowerDir"].into_iter().filter_map(|name| data?.get(name));
        let said = Self(lists.flat_map(|list| list.split(':')).map(PathBuf::from).collect());
        // With containerd's image store the engine says nothing of them.
        let pid = container.state.as_ref().and_then(|state| state.pid).filter(|pid| *pid > 0);
        match pid.filter(|_| said.0.is_empty()) {
            Some(pid) => std::fs::read_to_string(format!("/proc/{pid}/mountinfo"))
                .map_or(said, |mounts| Self::of_root(&mounts)),
            None => said,
        }
    }

    /// Those of the root that a process sees, by its `/proc/PID/mountinfo`, if that is an overlay.
    /// Source: proc_pid_mountinfo(5).
    fn of_root(mounts: &str) -> Self {
        let root = mounts.lines().find(|line| line.split(' ').nth(4) == Some("/"));
        let options = root
            .and_then(|root| root.split_once(" - overlay "))
            .and_then(|(_, overlay)| overlay.split(' ').nth(1))
            .unwrap_or_default();
        let of = |key| options.split(',').find_map(move |option| option.strip_prefix(key));
        let Some(upper) = of("upperdir=") else { return Self(Vec::new()) };
        let lower = of("lowerdir=").unwrap_or_default().split(':').map(PathBuf::from);
        // Long lists are relative to a directory that is not told.
        Self([PathBuf::from(upper)].into_iter().chain(lower.filter(|path| path.is_absolute())).collect())
    }

    /// The container's own files.
    pub fn own(&self) -> Option<&Path> {
        self.0.first().map(PathBuf::as_path)
    }

    /// The absolute path without links in it, as far as these layers know: what is in a mount is not in them. The last name stays.
    pub fn real(&self, path: &Path, is_mount: impl Fn(&Path) -> bool) -> PathBuf {
        let mut real = PathBuf::from("/");
        let mut rest: VecDeque<OsString> = names(path).collect();
        let mut links = 0;
        while let Some(name) = rest.pop_front() {
            if name == ".." {
                real.pop();
                continue;
            }
            real.push(name);
            if rest.is_empty() || is_mount(&real) {
                break;
            }
            if let Some(target) = self.link(&real).filter(|_| links < MAX_LINKS) {
                links += 1;
                real.pop();
                if target.is_absolute() {
                    real = PathBuf::from("/");
                }
                for name in names(&target).collect::<Vec<_>>().into_iter().rev() {
                    rest.push_front(name);
                }
            }
        }
        real.extend(rest);
        real
    }

    /// Where a link leads, if the uppermost layer with something of this path has a link there.
    fn link(&self, path: &Path) -> Option<PathBuf> {
        let path = path.strip_prefix("/").ok()?;
        self.0.iter().find_map(|layer| look(layer, path).ok())?
    }
}

fn names(path: &Path) -> impl Iterator<Item = OsString> {
    path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        Component::Prefix(_) | Component::RootDir | Component::CurDir => None,
    })
}

/// What a layer has there: a link, or something else. On the way there no link of this layer is followed.
fn look(layer: &Path, path: &Path) -> Result<Option<PathBuf>> {
    let found = open_without_links(layer, path, OFlags::PATH)?;
    if FileType::from_raw_mode(fstat(&found)?.st_mode) != FileType::Symlink {
        return Ok(None);
    }
    let target = readlinkat(&found, "", Vec::new())?;
    Ok(Some(OsString::from_vec(target.into_bytes()).into()))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn the_kernel_says_which_layers_a_process_sees() {
        let mounts = "620 512 0:51 / / rw,relatime master:1 - overlay overlay rw,lowerdir=/c/2/fs:1/fs,upperdir=/c/3/fs,workdir=/c/3/work\n\
                      621 620 0:53 / /proc rw,nosuid - proc proc rw\n";
        assert_eq!(Layers::of_root(mounts).0, ["/c/3/fs", "/c/2/fs"].map(PathBuf::from));
        let native = "620 512 8:1 /btrfs/subvolumes/x / rw,relatime - btrfs /dev/sda1 rw,upperdir=/x\n";
        assert_eq!(Layers::of_root(native).own(), None);
    }

    #[test]
    fn links_of_an_image_are_followed_up_to_a_mount() {
        let root = tempfile::tempdir().unwrap();
        let [upper, lower] = ["upper", "lower"].map(|name| root.path().join(name));
        fs::create_dir_all(lower.join("opt/apache-tomcat-10.1/bin")).unwrap();
        fs::create_dir_all(upper.join("opt/apache-tomcat-10.1")).unwrap();
        fs::create_dir_all(upper.join("own")).unwrap();
        symlink("apache-tomcat-10.1", lower.join("opt/tomcat")).unwrap();
        symlink("/var/log/tomcat", lower.join("opt/apache-tomcat-10.1/logs")).unwrap();
        symlink("../srv", lower.join("own")).unwrap();
        symlink("round", lower.join("round")).unwrap();
        let layers = Layers(vec![upper, lower]);
        let check = |path: &str, real: &str| {
            let found = layers.real(Path::new(path), |path| path == Path::new("/data"));
            assert_eq!(found, Path::new(real), "{path}");
        };
        check("/opt/tomcat/conf/server.log", "/opt/apache-tomcat-10.1/conf/server.log");
        check("/opt/tomcat/logs/localhost.*.log", "/var/log/tomcat/localhost.*.log");
        check("/data/../x", "/data/../x");
        check("/own/server.log", "/own/server.log");
        check("/tmp/a/server.log", "/tmp/a/server.log");
        check("/round/server.log", "/round/server.log");
    }
}
