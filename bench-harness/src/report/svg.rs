//! The elements of a picture as SVG text. Colours are classes, so that one file serves light and
//! dark; it brings its own background, as the page around it may follow another scheme.

use crate::measure::{f64_of, u64_of};

/// The width of every picture: at this size its text is as large as a page's small print.
pub const WIDTH: f64 = 700.0;
/// The average width of a letter of ordinary text in a wide font.
pub const LETTER: f64 = 7.0;
/// From one line of ordinary text to the next.
pub const LINE: f64 = 15.0;
/// The number of colours. Their classes are `c0` and up.
pub const COLOURS: usize = 6;

const STYLE: &str = "svg{font:12px system-ui,sans-serif}.chart{color:#1f2328}\
    text,.solid,.band{fill:currentColor}.band{opacity:.16}.paper{fill:#fff}\
    .line,.thin{fill:none;stroke:currentColor}.line{stroke-width:2;stroke-linejoin:round}\
    .leader{stroke-dasharray:1 3}.title{font-size:15px}.title,.bold{font-weight:600}\
    .middle{text-anchor:middle}.end{text-anchor:end}.grid{color:#dde1e6}.faint{color:#59636e}\
    .d1{stroke-dasharray:7 3}.d2{stroke-dasharray:2 3}.d3{stroke-dasharray:9 3 2 3}\
    .c0{color:#005a9e}.c1{color:#c45500}.c2{color:#00805e}.c3{color:#a3488a}.c4{color:#856a00}\
    .c5{color:#555}@media(prefers-color-scheme:dark){.chart{color:#e6edf3}.paper{fill:#0d1117}\
    .grid{color:#30363d}.faint{color:#9ea7b1}.c0{color:#79c0ff}.c1{color:#f0883e}\
    .c2{color:#3fc79a}.c3{color:#e59bd0}.c4{color:#dcc14c}.c5{color:#bbb}}";

/// Circle, square, triangle, diamond, and triangle on its tip: what tells lines apart in grey.
const SHAPES: [&str; 5] = [
    "m-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0",
    "m-3.5-3.5h7v7h-7z",
    "m0-5l5 9h-10z",
    "m0-5l5 5l-5 5l-5-5z",
    "m0 5l5-9h-10z",
];

/// Pixels from the left and from the top.
pub type At = (f64, f64);

/// A picture that is being drawn.
#[derive(Default)]
pub struct Svg(String);

impl Svg {
    /// Draws one line of text, centred vertically on `y`.
    pub fn text(&mut self, class: &str, (x, y): At, text: &str) {
        let y = y + 4.0;
        let text = escaped(text);
        self.0 += &format!("<text class=\"{class}\" x=\"{x:.0}\" y=\"{y:.0}\">{text}</text>\n");
    }

    /// Draws several lines of text, as a block that is centred vertically on `y`.
    pub fn block(&mut self, class: &str, (x, y): At, lines: &[String]) {
        let first = y - LINE * (count(lines.len()) - 1.0) / 2.0;
        for (number, line) in lines.iter().enumerate() {
            self.text(class, (x, first + LINE * count(number)), line);
        }
    }

    /// A line or an area, as the class says.
    pub fn path(&mut self, class: &str, places: &[At]) {
        let mut places: Vec<_> = places.iter().map(|(x, y)| format!("{x:.0} {y:.0}")).collect();
        places.dedup();
        self.0 += &format!("<path class=\"{class}\" d=\"M{}\"/>\n", places.join(" "));
    }

    pub fn marker(&mut self, class: &str, (x, y): At, shape: usize) {
        let shape = SHAPES[shape % SHAPES.len()];
        self.0 += &format!("<path class=\"solid {class}\" d=\"M{x:.0} {y:.0}{shape}\"/>\n");
    }

    pub fn rectangle(&mut self, class: &str, [(left, top), (right, bottom)]: [At; 2], cover: f64) {
        let outline = format!("M{left:.0} {top:.0}H{right:.0}V{bottom:.0}H{left:.0}");
        self.0 +=
            &format!("<path class=\"solid {class}\" opacity=\"{cover:.2}\" d=\"{outline}\"/>\n");
    }

    /// The file's text.
    pub fn finish(self, title: &str, height: f64) -> String {
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"chart\" role=\"img\" \
             width=\"{WIDTH}\" height=\"{height:.0}\" viewBox=\"0 0 {WIDTH} {height:.0}\">\n\
             <title>{}</title>\n<style>{STYLE}</style>\n\
             <rect class=\"paper\" width=\"100%\" height=\"100%\"/>\n{}</svg>\n",
            escaped(title),
            self.0
        )
    }
}

fn escaped(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

pub fn count(count: usize) -> f64 {
    f64_of(u64_of(count))
}

/// Estimates the width of a text in pixels. The reader's font is not known.
pub fn width(text: &str) -> f64 {
    LETTER * count(text.chars().count())
}

/// Wraps text into lines of at most `letters` characters. A longer word is split.
pub fn wrapped(text: &str, letters: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        for piece in word.chars().collect::<Vec<_>>().chunks(letters) {
            match lines.last_mut().filter(|line| line.chars().count() + piece.len() < letters) {
                Some(line) => line.extend([' '].iter().chain(piece)),
                None => lines.push(piece.iter().collect()),
            }
        }
    }
    lines
}
