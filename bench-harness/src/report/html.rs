//! The page as one HTML file that needs no other.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::page::{Page, TITLE};

const STYLE: &str = ":root{color-scheme:light dark}\
    body{font:16px/1.5 system-ui,sans-serif;max-width:56rem;margin:2rem auto;padding:0 1rem;\
    color:#1f2328;background:#fff;overflow-wrap:break-word}h1{line-height:1.2}\
    h2{line-height:1.25;margin-top:2.5rem}img{max-width:100%;margin-top:1rem}\
    blockquote{margin:0;padding-left:1rem;border-left:4px solid #8886}\
    table{display:block;overflow-x:auto;border-collapse:collapse;font-size:13px;margin:1rem 0}\
    th,td{padding:.35rem .5rem;border-bottom:1px solid #8885;text-align:left;vertical-align:top}\
    code{font-size:.85em}pre{white-space:pre-wrap}\
    @media(prefers-color-scheme:dark){body{color:#e6edf3;background:#0d1117}}";

/// Renders the page with its pictures embedded. Links are dropped, as the files that they point to
/// won't be passed on with the page.
pub fn of(page: &Page) -> String {
    let events =
        Parser::new_ext(&page.text, Options::ENABLE_TABLES).filter_map(|event| match event {
            Event::Start(Tag::Image { link_type, dest_url, title, id }) => {
                let svg = page
                    .pictures
                    .iter()
                    .find(|picture| *picture.0 == *dest_url)
                    .map_or("", |picture| &picture.1);
                let dest_url = format!("data:image/svg+xml;base64,{}", STANDARD.encode(svg)).into();
                Some(Event::Start(Tag::Image { link_type, dest_url, title, id }))
            }
            Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link) => None,
            Event::Html(text) | Event::InlineHtml(text) => Some(Event::Text(text)),
            // A figure stays on one line with its unit.
            Event::Text(words) => {
                Some(Event::Text(words.replace(" %", "\u{a0}%").replace(" MB", "\u{a0}MB").into()))
            }
            other => Some(other),
        });
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>{TITLE}</title>\n<style>{STYLE}</style>\n<main>\n"
    );
    pulldown_cmark::html::push_html(&mut html, events);
    html + "</main>\n</html>\n"
}
