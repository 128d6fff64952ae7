//! The server as a client sees it: limits of size, number and time, and that it ends.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use millpond_console::{Access, Application, Console, Response, Server, Status};

struct Counting;

impl Application for Counting {
    fn status(&self) -> Status {
        Status { application: "counting".into(), ..Status::default() }
    }

    fn metrics(&self) -> String {
        String::new()
    }
}

fn server() -> Server {
    let console = Console::new(Arc::new(Counting), Access::new());
    console.mount("/echo", |request| Response::text(200, String::from_utf8_lossy(&request.body)));
    console.serve("127.0.0.1:0".parse().unwrap()).unwrap()
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

fn ask(address: SocketAddr, request: &str) -> String {
    let mut stream = connect(address);
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Reads until `end` has arrived.
fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !String::from_utf8_lossy(&text).contains(end) {
        let mut part = [0; 1024];
        let count = stream.read(&mut part).unwrap();
        assert!(count > 0, "closed after {}", String::from_utf8_lossy(&text));
        text.extend_from_slice(&part[..count]);
    }
    String::from_utf8(text).unwrap()
}

#[test]
fn the_page_and_mounted_answers_are_served() {
    let server = server();
    let page = ask(server.address(), "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(page.starts_with("HTTP/1.1 200 ") && page.ends_with("</html>\n"), "{page}");
    let echo = ask(server.address(), "POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nhello");
    assert!(echo.ends_with("\r\n\r\nhello"), "{echo}");
}

#[test]
fn events_go_on_until_the_server_ends() {
    let server = server();
    let mut page = connect(server.address());
    page.write_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    // A read may end anywhere in an event.
    let mut lines = BufReader::new(&page).lines().map(Result::unwrap);
    for _ in 0..3 {
        assert!(lines.find(|line| line.starts_with("data: ")).unwrap().contains("counting"));
    }
    let address = server.address();
    drop(server);
    let mut rest = Vec::new();
    page.read_to_end(&mut rest).unwrap();
    assert!(TcpStream::connect(address).is_err(), "the port is still open");
}

#[test]
fn requests_that_are_too_long_or_no_requests_are_refused() {
    let server = server();
    for bad in [
        format!("GET / HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "x".repeat(20_000)),
        "POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10000000\r\n\r\n".into(),
        "POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: -1\r\n\r\n".into(),
        "\u{16}\u{3}\u{1} this is no HTTP\r\n\r\n".into(),
    ] {
        // The rest of a request that is too long may be refused by a reset.
        let mut stream = connect(server.address());
        let _ = stream.write_all(bad.as_bytes());
        let mut answer = [0; 12];
        if stream.read_exact(&mut answer).is_ok() {
            assert_eq!(&answer, b"HTTP/1.1 400", "{}", bad.chars().take(60).collect::<String>());
        }
    }
    assert!(ask(server.address(), "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").contains(" 200 "));
}

#[test]
fn probes_answer_however_many_pages_and_silent_connections_are_open() {
    let server = server();
    let mut pages: Vec<TcpStream> = (0..20).map(|_| connect(server.address())).collect();
    for page in &mut pages {
        page.write_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        read_until(page, "\n\n");
    }
    // Pages beyond the limit get one event for each request.
    pages[16].read_to_end(&mut Vec::new()).unwrap();
    let _silent: Vec<TcpStream> = (0..100).map(|_| connect(server.address())).collect();
    for (path, part) in [("/livez", " 200 "), ("/readyz", "Starting."), ("/metrics", " 200 "), ("/status", "counting")]
    {
        let answer = ask(server.address(), &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"));
        assert!(answer.contains(part), "{path}: {answer}");
    }
}

#[test]
fn slow_pages_have_a_limit_that_probes_do_not_share() {
    let console = Console::new(Arc::new(Counting), Access::new());
    let (barrier, request) = (Arc::new(Barrier::new(17)), "GET /slow HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let inside = barrier.clone();
    console.mount("/slow", move |_| {
        inside.wait();
        inside.wait();
        Response::text(200, "")
    });
    let server = console.serve("127.0.0.1:0".parse().unwrap()).unwrap();
    (0..16).for_each(|_| connect(server.address()).write_all(request.as_bytes()).unwrap());
    barrier.wait();
    assert!(ask(server.address(), request).contains(" 503 "));
    assert!(ask(server.address(), &request.replace("slow", "livez")).contains(" 200 "));
    barrier.wait();
}
