//! Turns the bytes of a connection into a request.

use std::io::{self, ErrorKind};

use crate::http::Request;

const MAX_HEAD_BYTES: usize = 8 << 10;
const MAX_BODY_BYTES: usize = 1 << 20;

/// Reads a request, within its limits of size. `more` appends at least one byte, or fails.
pub(crate) fn read(mut more: impl FnMut(&mut Vec<u8>) -> io::Result<()>) -> io::Result<Request> {
    let invalid = |text: &str| io::Error::new(ErrorKind::InvalidData, text);
    let mut bytes = Vec::with_capacity(1024);
    let head = loop {
        match bytes.windows(4).position(|end| end == b"\r\n\r\n") {
            Some(end) => break end,
            None if bytes.len() > MAX_HEAD_BYTES => return Err(invalid("the headers are too long")),
            None => more(&mut bytes)?,
        }
    };
    let mut body = bytes.split_off(head + 4);
    let text = String::from_utf8(bytes).map_err(|_| invalid("the headers are not text"))?;
    let mut request = parse(&text).ok_or_else(|| invalid("this is not an HTTP request"))?;
    let length: usize =
        request.header("content-length").map_or(Ok(0), str::parse).map_err(|_| invalid("a bad length"))?;
    if length > MAX_BODY_BYTES {
        return Err(invalid("the body is too long"));
    }
    while body.len() < length {
        more(&mut body)?;
    }
    body.truncate(length);
    request.body = body;
    Ok(request)
}

fn parse(head: &str) -> Option<Request> {
    let mut lines = head.split("\r\n");
    let mut words = lines.next()?.split(' ');
    let (method, target, version) = (words.next()?, words.next()?, words.next()?);
    let headers = lines.take_while(|line| !line.is_empty()).map(|line| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_owned(), value.trim().to_owned()))
    });
    (version.starts_with("HTTP/1.") && target.starts_with('/')).then_some(())?;
    Some(Request {
        method: method.into(),
        target: target.into(),
        headers: headers.collect::<Option<_>>()?,
        body: Vec::new(),
    })
}
