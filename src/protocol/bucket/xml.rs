//! Reads the XML of S3 and STS. Stores differ in their namespaces, so only local names count.

use roxmltree::{Document, Node};

/// A complete document. S3 may send white space first, to keep the connection alive.
pub fn parse(body: &[u8]) -> Option<Document<'_>> {
    let text = str::from_utf8(body.trim_ascii_start()).ok()?;
    Document::parse(text).ok()
}

pub fn is_named(node: Node<'_, '_>, name: &str) -> bool {
    node.tag_name().name() == name
}

/// The text of the first element with this name under `node`, unless that element is empty.
pub fn text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.descendants().find(|element| is_named(*element, name))?.text()
}
