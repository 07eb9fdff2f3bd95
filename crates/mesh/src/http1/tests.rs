use super::{
    Framing, Reading,
    body::{Body, Form, no_trailers},
    chunked::Malformed,
    forwarded::Client,
    request::{self, Request},
    response::{Added, Response},
    space,
};

const CLIENT: Client<'_> = Client { address: "10.0.0.9", secure: false, host: None, port: None };

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// What a replica is sent; `None` for what is refused.
fn forwarded(request: &str) -> Option<String> {
    match Request::read(request.as_bytes(), &mut space()) {
        Reading::Whole(request) => Some(text(&request.forward(CLIENT).bytes)),
        Reading::Malformed(_) | Reading::TooLarge => None,
        Reading::Partial => panic!("partial: {request}"),
    }
}

fn with(fields: &str) -> Option<String> {
    forwarded(&format!("POST /a HTTP/1.1\r\nHost: h\r\n{fields}\r\n"))
}

/// The fields that a replica is sent for those of a client, without what is always there.
fn passed(fields: &str) -> String {
    let sent = with(fields).unwrap_or_else(|| panic!("{fields:?}"));
    let sent = sent.strip_prefix("POST /a HTTP/1.1\r\nhost: h\r\n").unwrap();
    sent.split_once("x-forwarded-for: 10.0.0.9\r\n").unwrap().0.to_owned()
}

#[test]
fn a_request_goes_on_with_what_we_say_of_its_client() {
    let sent = forwarded(
        "GET /a?b=1 HTTP/1.1\r\nHost: ispyb.example:81\r\nX-Forwarded-For: 1.2.3.4\r\nForwarded: for=1.2.3.4\r\n\
         X-Real-IP: 1\r\nKeep-Alive: 5\r\nConnection: Keep-Alive\r\nAccept: */*\r\nCookie: a=b; c=d\r\n\r\n",
    );
    assert_eq!(
        sent.unwrap(),
        "GET /a?b=1 HTTP/1.1\r\nhost: ispyb.example:81\r\nAccept: */*\r\ncookie: a=b; c=d\r\n\
         x-forwarded-for: 10.0.0.9\r\nx-forwarded-proto: http\r\nx-forwarded-host: ispyb.example:81\r\n\
         x-forwarded-port: 81\r\n\r\n"
    );
}

#[test]
fn what_could_be_read_in_two_ways_is_refused() {
    for fields in [
        "Transfer-Encoding: identity\r\n",
        "Transfer-Encoding: gzip, chunked\r\n",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
        "transfer-encoding:\tchunked\r\nContent-Length: 5\r\n",
        "Content-Length: 5\r\nContent-Length: 6\r\n",
        "Content-Length: 5, 5\r\n",
        "Content-Length: +5\r\n",
        "Content-Length: -5\r\n",
        "Content-Length: 0x5\r\n",
        "Content-Length:\r\n",
        "Content-Length: 5 5\r\n",
        "Content-Length: 99999999999999999999\r\n",
        "Content-Length : 5\r\n",
        " Content-Length: 5\r\n",
        "A: b\r\n Content-Length: 5\r\n",
        "A: b\rContent-Length: 5\r\n",
        "A: b\nContent-Length: 5\r\n",
        "A: b\n",
        "A:\n",
        "A: \0\r\n",
        "Host: other\r\n",
        "Host: h\r\n",
        "no colon\r\n",
    ] {
        assert_eq!(with(fields), None, "{fields:?}");
    }
}

#[test]
fn a_replica_is_told_where_a_body_ends_in_one_way() {
    for (fields, sent) in [
        ("Content-Length: 5\r\n", "Content-Length: 5\r\n"),
        ("Content-Length: 0\r\n", "Content-Length: 0\r\n"),
        ("Content-Length: 0010\r\n", "Content-Length: 10\r\n"),
        ("Content-Length: 000\r\n", "Content-Length: 0\r\n"),
        ("Content-Length: 5\r\nContent-Length: 05\r\n", "Content-Length: 5\r\n"),
        ("Transfer-Encoding: Chunked\r\n", "transfer-encoding: chunked\r\n"),
        ("Connection: Content-Length\r\nContent-Length: 5\r\n", "Content-Length: 5\r\n"),
    ] {
        assert_eq!(passed(fields), sent, "{fields:?}");
    }
}

#[test]
fn what_is_for_one_connection_goes_no_further() {
    for (fields, sent) in [
        ("Connection: close, X-Mine\r\nX-Mine: 1\r\nX-Other: 1\r\n", "X-Other: 1\r\n"),
        ("Connection: Cookie\r\nCookie: a=b\r\n", ""),
        ("Expect: 100-continue\r\nTE: trailers\r\nTrailer: a\r\n", "Trailer: a\r\n"),
        ("Cookie: a=b\r\nX: 1\r\nCookie: c=d; e=f\r\n", "X: 1\r\ncookie: a=b; c=d; e=f\r\n"),
        ("Upgrade: websocket\r\n", ""),
        ("Connection: upgrade\r\nUpgrade: h2c\r\n", ""),
        ("Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA\r\n", ""),
        (
            "Connection: keep-alive, Upgrade\r\nUpgrade: h2c, WebSocket\r\n",
            "connection: upgrade\r\nupgrade: websocket\r\n",
        ),
    ] {
        assert_eq!(passed(fields), sent, "{fields:?}");
    }
}

#[test]
fn targets_versions_and_hosts_are_read_as_one_host_and_one_path() {
    for (line, sent) in [
        ("get / HTTP/1.1\r\nHost: h", Some("get / HTTP/1.1\r\nhost: h\r\n")),
        ("GET / HTTP/1.0", Some("GET / HTTP/1.1\r\nhost: localhost\r\n")),
        ("GET / HTTP/1.1\r\nHost:", Some("GET / HTTP/1.1\r\nhost: localhost\r\n")),
        ("OPTIONS * HTTP/1.1\r\nHost: h", Some("OPTIONS * HTTP/1.1\r\nhost: h\r\n")),
        ("GET /a\\b|\u{e9} HTTP/1.1\r\nHost: h", Some("GET /a\\b|\u{e9} HTTP/1.1\r\nhost: h\r\n")),
        ("GET HTTP://o:1/a HTTP/1.1\r\nHost: h", Some("GET /a HTTP/1.1\r\nhost: o:1\r\n")),
        ("GET http://o HTTP/1.1\r\nHost: h", Some("GET / HTTP/1.1\r\nhost: o\r\n")),
        ("GET http://u@o/ HTTP/1.1\r\nHost: h", None),
        ("GET http:///a HTTP/1.1\r\nHost: h", None),
        ("GET ftp://o/ HTTP/1.1\r\nHost: h", None),
        ("GET a HTTP/1.1\r\nHost: h", None),
        ("CONNECT a:1 HTTP/1.1\r\nHost: h", None),
        ("GET / HTTP/1.2\r\nHost: h", None),
        ("GET / HTTP/2.0\r\nHost: h", None),
        ("GET /a b HTTP/1.1\r\nHost: h", None),
        ("GET  /a HTTP/1.1\r\nHost: h", None),
        ("GET /a#b HTTP/1.1\r\nHost: h", None),
        ("GET / HTTP/1.1\nHost: h", None),
        ("GET / HTTP/1.1\r\nAccept: a", None),
        ("GET / HTTP/1.1\r\nHost: a b", None),
        ("GET / HTTP/1.1\r\nHost: a/b", None),
        ("GET / HTTP/1.1\r\nHost: a@b", None),
    ] {
        let seen = forwarded(&format!("{line}\r\n\r\n"));
        let seen = seen.as_deref().map(|sent| sent.split_once("x-forwarded-for").unwrap().0);
        assert_eq!(seen, sent, "{line:?}");
    }
}

#[test]
fn more_fields_than_there_may_be_are_refused() {
    let fields = |count| with(&(0..count).map(|number| format!("X-{number}: 1\r\n")).collect::<String>());
    assert!(fields(99).is_some() && fields(100).is_none());
}

#[test]
fn an_old_client_keeps_its_connection_only_if_it_says_so() {
    let closes = |head: &str| match Request::read(head.as_bytes(), &mut space()) {
        Reading::Whole(request) => (request.is_old, request.closes),
        other => panic!("{other:?}"),
    };
    assert_eq!(closes("GET / HTTP/1.0\r\n\r\n"), (true, true));
    assert_eq!(closes("GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n"), (true, false));
    assert_eq!(closes("GET / HTTP/1.1\r\nHost: h\r\n\r\n"), (false, false));
    assert_eq!(
        closes("GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\nConnection: keep-alive\r\n\r\n"),
        (false, true)
    );
}

#[test]
fn every_beginning_of_a_request_is_partial_and_what_follows_it_is_not_its_own() {
    let request =
        b"PUT /a HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nConnection: close\r\n\r\nabcGET / HTTP/1.1";
    let head = request.len() - "abcGET / HTTP/1.1".len();
    for end in 0..head {
        assert!(matches!(Request::read(&request[..end], &mut space()), Reading::Partial), "{end}");
    }
    let mut space = space();
    let Reading::Whole(read) = Request::read(request, &mut space) else { panic!("not whole") };
    assert_eq!((read.head, read.framing, read.closes), (head, Framing::Length(3), true));
    let sent = read.forward(CLIENT);
    assert_eq!((sent.path(), sent.host(), &*sent.cookies()), ("/a", "h", ""));
    assert!(!text(&sent.bytes).contains("abc"));
}

#[test]
fn a_cookie_in_latin_1_hides_no_other_one() {
    let (head, mut space) =
        (b"GET / HTTP/1.1\r\nHost: h\r\nCookie: user=Ren\xe9; orch_x=abc\r\n\r\n", space());
    let Reading::Whole(read) = Request::read(head, &mut space) else { panic!("not whole") };
    assert_eq!(crate::http::cookie(&read.forward(CLIENT).cookies(), "orch_x"), Some("abc"));
}

fn response(head: &str, to_head: bool) -> Option<(Framing, bool)> {
    match Response::read(head.as_bytes(), &mut space(), to_head) {
        Reading::Whole(response) => Some((response.framing, response.is_kept)),
        Reading::Malformed(_) | Reading::TooLarge => None,
        Reading::Partial => panic!("partial: {head}"),
    }
}

#[test]
fn an_answer_ends_where_the_standard_says() {
    let check = |head: &str, to_head, expected| {
        assert_eq!(response(&format!("HTTP/1.{head}\r\n\r\n"), to_head), expected, "{head:?}");
    };
    check("1 200 OK\r\nContent-Length: 5", false, Some((Framing::Length(5), true)));
    check("1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5", false, Some((Framing::Length(5), true)));
    check("1 200 OK\r\nContent-Length: 5\r\nConnection: close", false, Some((Framing::Length(5), false)));
    check("1 200 OK\r\nContent-Length: 0", false, Some((Framing::Empty, true)));
    check("1 200 OK\r\nContent-Length: 5", true, Some((Framing::Empty, true)));
    check("1 304 Not Modified\r\nContent-Length: 5", false, Some((Framing::Empty, true)));
    check("1 204 No Content", false, Some((Framing::Empty, true)));
    check("1 100 Continue", false, Some((Framing::Empty, true)));
    check("1 200 OK\r\nTransfer-Encoding: Chunked", false, Some((Framing::Chunked, true)));
    check(
        "1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: 5",
        false,
        Some((Framing::Chunked, true)),
    );
    check("1 200 OK", false, Some((Framing::Close, false)));
    check("0 200 OK\r\nContent-Length: 5", false, Some((Framing::Length(5), false)));
    check("0 200 OK\r\nContent-Length: 5\r\nConnection: keep-alive", false, Some((Framing::Length(5), true)));
    for wrong in [
        "1 200 OK\r\nContent-Length: 5\r\nContent-Length: 6",
        "1 200 OK\r\nContent-Length: 5, 5",
        "1 200 OK\r\nContent-Length: x",
        "1 200 OK\r\nTransfer-Encoding: gzip, chunked",
        "1 200 OK\r\nTransfer-Encoding: gzip",
        "1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        "0 200 OK\r\nTransfer-Encoding: chunked",
        "1 2x0 OK",
        "2 200 OK",
    ] {
        check(wrong, false, None);
    }
}

/// The head of an answer as a client gets it.
fn passed_on(head: &str, added: Added<'_>) -> Vec<u8> {
    let mut space = space();
    let Reading::Whole(read) = Response::read(head.as_bytes(), &mut space, false) else {
        panic!("not whole")
    };
    let mut out = Vec::new();
    read.forward(&mut out, added);
    out
}

#[test]
fn an_answer_goes_on_without_what_was_for_one_connection() {
    let head = "HTTP/1.1 200 Fine\r\nServer: x\r\nConnection: X-Mine, keep-alive\r\nX-Mine: 1\r\nKeep-Alive: 5\r\n\
                Content-Length: 5\r\nContent-Length: 5\r\nUpgrade: h2c\r\n\r\n";
    let out = passed_on(
        head,
        Added {
            cookie: Some("a=b"),
            date: Some("today"),
            connection: Some("close"),
            is_old: false,
            headers: None,
        },
    );
    assert_eq!(
        text(&out),
        "HTTP/1.1 200 Fine\r\nServer: x\r\nContent-Length: 5\r\nset-cookie: a=b\r\ndate: today\r\nconnection: close\r\n\r\n"
    );
}

#[test]
fn what_a_replica_says_of_its_connection_takes_no_length_and_no_date_away() {
    let head =
        "HTTP/1.1 200 OK\r\nConnection: Content-Length, Date\r\nDate: then\r\nContent-Length: 5\r\n\r\n";
    let out = passed_on(head, Added { date: Some("today"), ..Added::default() });
    assert_eq!(text(&out), "HTTP/1.1 200 OK\r\nContent-Length: 5\r\ndate: today\r\n\r\n");
}

#[test]
fn an_answer_goes_on_without_blanks_before_its_colons() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type : text/html\r\nContent-Length\t: 5\r\n\r\n";
    let out = passed_on(head, Added::default());
    assert_eq!(text(&out), "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 5\r\n\r\n");
}

#[test]
fn a_field_of_several_lines_goes_on_in_one() {
    let head = "HTTP/1.1 200 OK\r\nPolicy: a;\r\n b;\n\tc\r\nContent-Length: 5\r\n\r\n";
    let out = passed_on(head, Added::default());
    assert_eq!(text(&out), "HTTP/1.1 200 OK\r\nPolicy: a;   b; \tc\r\nContent-Length: 5\r\n\r\n");
}

#[test]
fn a_body_that_ends_with_its_connection_goes_on_in_chunks() {
    let head = "HTTP/1.0 200 OK\r\nDate: then\r\n\r\n";
    let out = passed_on(head, Added { date: Some("today"), ..Added::default() });
    assert_eq!(text(&out), "HTTP/1.1 200 OK\r\nDate: then\r\ntransfer-encoding: chunked\r\n\r\n");
}

/// Passes a body on in pieces of a length: what went on, and how many bytes were the body's once it had ended.
fn pass(body: &[u8], piece: usize, form: Form) -> Result<(Vec<u8>, Option<usize>), Malformed> {
    let (mut chunks, mut passed, mut used) = (Body::new(Framing::Chunked, form), Vec::new(), 0);
    for piece in body.chunks(piece) {
        used += chunks.take(piece, &mut passed)?.used;
        if chunks.is_over() {
            return Ok((passed, Some(used)));
        }
    }
    Ok((passed, None))
}

#[test]
fn the_end_of_chunks_is_found_however_they_come() {
    let body = b"5\r\nhello\r\n1A; a=\"b\"\r\nabcdefghijklmnopqrstuvwxyz\r\n3  \r\n\r\n0\r\n0\r\nX: y\r\nHost: x\r\n\r\nHTTP/1.1 200";
    let end = body.len() - "HTTP/1.1 200".len();
    let kept = text(&body[..end - "X: y\r\nHost: x\r\n\r\n".len()]);
    for piece in 1..=body.len() {
        for (form, expected) in [
            (Form::Framed { trailers: no_trailers }, kept.clone() + "\r\n"),
            (Form::Framed { trailers: request::may_trail }, kept.clone() + "X: y\r\n\r\n"),
            (Form::Plain, "helloabcdefghijklmnopqrstuvwxyz\r\n0".to_owned()),
        ] {
            let (passed, used) = pass(body, piece, form).unwrap();
            assert_eq!((text(&passed), used), (expected, Some(end)), "pieces of {piece}");
        }
    }
    for cut in 0..end {
        assert_eq!(pass(&body[..cut], 1024, Form::Plain).map(|(_, used)| used), Ok(None), "{cut}");
    }
}

#[test]
fn trailers_may_be_as_many_and_as_long_as_the_fields_of_a_head() {
    let body = |length: usize| format!("0\r\n{}\r\n", format!("x: {}\r\n", "y".repeat(length)).repeat(100));
    let form = Form::Framed { trailers: request::may_trail };
    let (passed, _) = pass(body(600).as_bytes(), 1024, form).unwrap();
    assert_eq!(text(&passed), body(600));
    assert_eq!(pass(body(700).as_bytes(), 1024, form), Err(Malformed));
}

#[test]
fn what_is_no_chunk_is_refused() {
    for body in [
        "\r\n",
        "x\r\n",
        "-1\r\n",
        " 5\r\nhello\r\n",
        "5\nhello\r\n",
        "5\r\nhello!\r\n",
        "5\r\nhello\n0\r\n\r\n",
        "5 5\r\n",
        "0x5\r\n",
        "1000000000000000\r\n",
        "5;a\nb\r\n",
        "0\r\n X: y\r\n",
        "0\r\nX: y\n\r\n",
        "0\r\nX: \ry\r\n",
        "0\r\n\rX",
    ] {
        assert_eq!(pass(body.as_bytes(), 1024, Form::Plain), Err(Malformed), "{body:?}");
    }
    let long = format!("5;{}\r\n", "x".repeat(10_000));
    assert_eq!(pass(long.as_bytes(), 100, Form::Plain), Err(Malformed));
}
