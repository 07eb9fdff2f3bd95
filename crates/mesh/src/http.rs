//! What of an HTTP request decides where it goes: its host, its path, its cookies.

use std::borrow::Cow;

/// How particularly a route names a host; the greater is the more particular.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostMatch {
    /// The route takes any host.
    Any,
    /// By `*.example.org`, with the length of that parent: `*.org` is less particular.
    Child(usize),
    /// By its name.
    Exact,
}

/// How a request's host (without port, any case, with the final dot of a whole name or without it) matches a route's hosts; `None`: not at all.
pub fn host_match(host: &str, hosts: &[String]) -> Option<HostMatch> {
    if hosts.is_empty() {
        return Some(HostMatch::Any);
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    let rank = |pattern: &String| match pattern.strip_prefix("*.") {
        Some(parent) => is_child(host, parent).then_some(HostMatch::Child(parent.len())),
        None => host.eq_ignore_ascii_case(pattern).then_some(HostMatch::Exact),
    };
    hosts.iter().filter_map(rank).max()
}

fn is_child(host: &str, parent: &str) -> bool {
    let Some(cut) = host.len().checked_sub(parent.len()) else { return false };
    let is_parent = host.get(cut..).is_some_and(|end| end.eq_ignore_ascii_case(parent));
    cut > 1 && is_parent && host.as_bytes()[cut - 1] == b'.'
}

/// Whether a path is another one or lies below it: `/ispyb` has `/ispyb`, `/ispyb/x` and
/// a servlet's `/ispyb;jsessionid=1`, and not `/ispybx`.
pub fn path_lies_under(path: &str, parent: &str) -> bool {
    let parent = parent.strip_suffix('/').unwrap_or(parent);
    let is_session = |rest: &str| rest.starts_with(";jsessionid=") && !rest.contains('/');
    path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || is_session(rest))
}

/// Whether every server reads a path alike: no escapes, parameters, backslashes, empty segments or segments that begin with a dot.
pub fn is_plain_path(path: &str) -> bool {
    !path.contains(['%', ';', '\\']) && !path.contains("//") && !path.contains("/.")
}

/// A path as the most lenient of servers reads it: escapes resolved, twice if need be, backslashes taken for slashes, parameters and
/// empty segments left out. `None` when one of its segments is `.` or `..` to some server: it may lead anywhere.
pub fn lenient_path(path: &str) -> Option<String> {
    let mut read = String::with_capacity(path.len());
    for segment in path.split('/') {
        let (name, parameters) = segment.split_once(';').unwrap_or((segment, ""));
        if unescape(&unescape(parameters)).contains(['/', '\\']) {
            // Whoever resolves escapes first sees other segments than whoever cuts parameters off first.
            return None;
        }
        for part in unescape(&unescape(name)).split(['/', '\\']) {
            // Some servers end a name at a zero byte.
            match part.split([';', '\0']).next().unwrap_or_default() {
                "" => {}
                "." | ".." => return None,
                part => read.extend(["/", part]),
            }
        }
    }
    Some(if read.is_empty() { "/".to_owned() } else { read })
}

/// Resolves escapes, once. Bytes that are no text are shown as such.
pub fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    let (bytes, mut read, mut at) = (text.as_bytes(), Vec::with_capacity(text.len()), 0);
    while at < bytes.len() {
        let digit = |offset: usize| bytes.get(at + offset).and_then(|byte| char::from(*byte).to_digit(16));
        match (bytes[at], digit(1), digit(2)) {
            (b'%', Some(high), Some(low)) => {
                // Two digits of 16.
                read.push((high << 4 | low) as u8);
                at += 3;
            }
            (byte, ..) => {
                read.push(byte);
                at += 1;
            }
        }
    }
    Cow::Owned(String::from_utf8_lossy(&read).into_owned())
}

/// The host of `host:port`, `[v6]:port` or a bare host.
pub fn without_port(authority: &str) -> &str {
    if let Some(rest) = authority.strip_prefix('[') {
        return rest.split_once(']').map_or(authority, |(host, _)| host);
    }
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

/// A cookie's value in a Cookie header. Of several the last, whose path is the shortest: earlier
/// versions set it for a route's path, and that one is not renewed.
pub fn cookie<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    header.rsplit(';').find_map(|pair| {
        let (key, value) = pair.trim().split_once('=')?;
        (key == name).then_some(value)
    })
}

/// The Set-Cookie that keeps a client with its replica until it closes its browser.
///
/// It proves nothing, and has to come with the POST by which a single sign-on returns from another
/// site. Browsers take `SameSite=None` only with `Secure`. It is for all paths: a service may have
/// several, and one session on them.
pub fn set_cookie(name: &str, value: &str, secure: bool) -> String {
    let secure = if secure { "; Secure; SameSite=None" } else { "" };
    format!("{name}={value}; Path=/; HttpOnly{secure}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_ends_at_a_slash_and_not_within_a_word() {
        assert!(path_lies_under("/ispyb", "/ispyb") && path_lies_under("/ispyb/rest", "/ispyb"));
        assert!(path_lies_under("/ispyb;jsessionid=1", "/ispyb"));
        assert!(!path_lies_under("/ispybx", "/ispyb") && !path_lies_under("/", "/ispyb"));
        assert!(path_lies_under("/anything", "/") && path_lies_under("/ispyb/rest", "/ispyb/"));
    }

    #[test]
    fn a_path_is_read_as_the_most_lenient_server_does() {
        for (path, read) in [
            ("/a/b%20c", "/a/b c"),
            ("//a///b/", "/a/b"),
            ("/a;jsessionid=1/b;x", "/a/b"),
            ("/%61%2Fb", "/a/b"),
            ("/a%5cb\\c", "/a/b/c"),
            ("/%2561%252fb", "/a/b"),
            ("/100%/%zz", "/100%/%zz"),
            ("/.well-known/...", "/.well-known/..."),
            ("/", "/"),
        ] {
            assert_eq!(lenient_path(path).as_deref(), Some(read), "{path}");
        }
    }

    #[test]
    fn a_path_with_a_dot_segment_has_no_meaning_however_that_is_written() {
        for path in [
            "/a/../b",
            "/a/..",
            "/a/./b",
            "/a/%2e%2E/b",
            "/a/.%2e/b",
            "/a/%252e%252e/b",
            "/a/..;/b",
            "/a/..;x=1/b",
            "/a/..%3b/b",
            "/a/x%2f..%2f..%2fb",
            "/a/x%5C..%5Cb",
            "/a/..\\b",
            "/a//../b",
            "/a/..%00/b",
            "/a/x;%2f../b",
        ] {
            assert_eq!(lenient_path(path), None, "{path}");
            assert!(!is_plain_path(path), "{path}");
        }
    }

    #[test]
    fn an_exact_host_is_more_than_a_child_and_a_child_is_no_sibling() {
        let hosts = ["*.example.org".to_owned(), "www.example.org".to_owned()];
        assert_eq!(host_match("WWW.example.org", &hosts), Some(HostMatch::Exact));
        assert_eq!(host_match("www.example.org.", &hosts), Some(HostMatch::Exact));
        assert_eq!(host_match("x.example.org", &hosts), Some(HostMatch::Child(11)));
        assert_eq!(host_match("example.org", &hosts), None);
        assert_eq!(host_match("badexample.org", &hosts), None);
        assert_eq!(host_match("anything", &[]), Some(HostMatch::Any));
    }

    #[test]
    fn a_narrower_wildcard_is_more_than_a_wider_one() {
        let rank = |pattern: &str| host_match("x.lab.example.org", &[pattern.to_owned()]).unwrap();
        assert!(rank("*.example.org") < rank("*.lab.example.org"));
        assert!(rank("*.lab.example.org") < rank("x.lab.example.org"));
    }

    #[test]
    fn a_port_is_no_part_of_a_host() {
        assert_eq!(without_port("a.b:80"), "a.b");
        assert_eq!(without_port("[::1]:80"), "::1");
        assert_eq!(without_port("a.b"), "a.b");
    }

    #[test]
    fn a_cookie_is_found_by_its_whole_name() {
        assert_eq!(cookie("JSESSIONID=1.a; orch_x=abc", "orch_x"), Some("abc"));
        assert_eq!(cookie("xorch_x=abc; orch_xy=1", "orch_x"), None);
    }
}
