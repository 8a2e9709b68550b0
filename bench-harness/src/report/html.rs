//! The page as one HTML file that needs no other.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::markdown::anchor;
use super::page::{Page, TITLE};

const STYLE: &str = ":root{color-scheme:light dark}\
    body{font:16px/1.5 system-ui,sans-serif;max-width:66rem;margin:1rem auto;padding:0 1rem;\
    color:#1f2328;background:#fff;overflow-wrap:break-word}h1{line-height:1.2;margin:0}\
    h2{line-height:1.25;margin-top:2.5rem}img{max-width:100%;min-width:600px}\
    p:has(img){overflow-x:auto}\
    summary{cursor:pointer;font-size:1.5rem;font-weight:700;margin:2rem 0}\
    blockquote{margin:0;padding-left:1rem;border-left:4px solid #8886}\
    table{display:block;overflow-x:auto;border-collapse:collapse;font-size:13px;margin:1rem 0}\
    th,td{padding:.35rem .5rem;border-bottom:1px solid #8885;text-align:left;vertical-align:top}\
    code{font-size:.85em}pre{white-space:pre-wrap}\
    @media(prefers-color-scheme:dark){body{color:#e6edf3;background:#0d1117}}";

/// Renders the page with its pictures embedded, and its appendix folded away.
pub fn of(page: &Page) -> String {
    let (text, appendix) = page.text.split_at(page.appendix_at);
    let (_heading, appendix) = appendix.split_once('\n').unwrap_or_default();
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>{TITLE}</title>\n<style>{STYLE}</style>\n<main>\n{}\
         <details>\n<summary>Appendix</summary>\n<div id=\"appendix\">\n{}</div>\n</details>\n\
         </main>\n</html>\n",
        rendered(page, text),
        rendered(page, appendix),
    )
}

/// Renders a part of the page. Links to other files are dropped, as these won't be passed on.
fn rendered(page: &Page, markdown: &str) -> String {
    let mut events = Vec::new();
    let mut is_link_kept = false;
    for (mut event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => {
                *id = Some(anchor(markdown[range].trim_start_matches('#').trim()).into());
            }
            Event::Start(Tag::Image { dest_url, .. }) => {
                *dest_url = embedded(page, dest_url).into()
            }
            Event::Start(Tag::Link { dest_url, .. }) => {
                if **dest_url == page.layout.tables() {
                    *dest_url = "#appendix".into();
                }
                is_link_kept = dest_url.starts_with('#');
                if !is_link_kept {
                    continue;
                }
            }
            Event::End(TagEnd::Link) if !is_link_kept => continue,
            Event::Html(text) | Event::InlineHtml(text) => event = Event::Text(text.clone()),
            // A figure stays on one line with its unit.
            Event::Text(words) => {
                for unit in ["%", "MB", "GB"] {
                    *words = words.replace(&format!(" {unit}"), &format!("\u{a0}{unit}")).into();
                }
            }
            _ => {}
        }
        events.push(event);
    }
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events.into_iter());
    html
}

/// Returns the picture with this path as a data URL.
fn embedded(page: &Page, path: &str) -> String {
    let picture = page.pictures.iter().find(|(known, _)| known == path);
    let svg = picture.map_or("", |(_, svg)| svg);
    format!("data:image/svg+xml;base64,{}", STANDARD.encode(svg))
}
