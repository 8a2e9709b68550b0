//! The regular expressions that clients send, in the syntax of RE2/J, which Kafka uses.
//!
//! The syntax of the crate `regex` differs in many details, so `parse` builds the crate's syntax
//! tree itself. Names are matched by a lazy DFA, which takes one step for each byte once it has
//! built the states. The number of states that it may build is limited, and with it the time.

mod classes;
mod parse;

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{Hir, Look};

use crate::format::group_records::TEXT_BYTES_MAX;

/// The largest size of a compiled pattern.
pub const PATTERN_BYTES_MAX: usize = 2 << 20;

/// The deepest nesting of parentheses. Parser and compiler are recursive.
pub const PATTERN_DEPTH_MAX: usize = 80;

/// The memory for the DFA's states.
const CACHE_BYTES: usize = 4 << 20;

/// The number of times that one pattern may fill that memory, summed over all names that it is
/// matched against.
const CACHE_CLEARS_MAX: usize = 8;

/// The kind of names that a pattern is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// Topic names are short and in ASCII, which makes most large patterns small.
    TopicName,
    /// Any text, such as a transactional id.
    Text,
}

/// Why a pattern is refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum PatternError {
    /// RE2/J refuses the pattern too.
    #[error("{0}")]
    Syntax(&'static str),
    /// The pattern exceeds a limit of size or depth.
    #[error("it is too large or nested too deeply")]
    TooLarge,
    /// The DFA has built as many states as it may.
    #[error("matching it takes too long")]
    TooSlow,
}

/// A compiled pattern, for one pass over a list of names.
#[derive(Debug)]
pub struct Pattern {
    dfa: DFA,
    cache: Cache,
}

impl Pattern {
    /// Compiles a pattern that has to match whole names.
    ///
    /// # Errors
    /// [`PatternError::Syntax`], [`PatternError::TooLarge`].
    pub fn new(text: &str, subject: Subject) -> Result<Pattern, PatternError> {
        if TEXT_BYTES_MAX < text.len() {
            return Err(PatternError::TooLarge);
        }
        let tree = parse::parse(text, subject)?;
        let anchored = Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)]);

        let nfa_config = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(PATTERN_BYTES_MAX));
        let nfa = thompson::Compiler::new().configure(nfa_config).build_from_hir(&anchored);
        let nfa = nfa.map_err(|_| PatternError::TooLarge)?;

        let dfa_config = DFA::config()
            .cache_capacity(CACHE_BYTES)
            .minimum_cache_clear_count(Some(CACHE_CLEARS_MAX));
        let dfa = DFA::builder().configure(dfa_config).build_from_nfa(nfa);
        let dfa = dfa.map_err(|_| PatternError::TooLarge)?;
        Ok(Pattern { cache: dfa.create_cache(), dfa })
    }

    /// Whether the pattern matches the whole of `name`.
    ///
    /// # Errors
    /// [`PatternError::TooSlow`].
    pub fn matches(&mut self, name: &str) -> Result<bool, PatternError> {
        let input = Input::new(name).anchored(Anchored::Yes);
        match self.dfa.try_search_fwd(&mut self.cache, &input) {
            Ok(half_match) => Ok(half_match.is_some()),
            Err(_) => Err(PatternError::TooSlow),
        }
    }
}
