//! The arguments of `uringlog dump`, which are those of `kafka-dump-log`.

use std::path::PathBuf;

use clap::Args;

use super::{Decoder, DumpOptions, TextDecoder, java};

const MAX_MESSAGE_DEFAULT: i32 = 5 << 20;

/// `uringlog dump`.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(version, args_override_self = true)]
pub struct Dump {
    /// Files of a Kafka log directory: .log, .checkpoint, .index, .timeindex, .snapshot, .txnindex.
    /// Also a .log object from a bucket, or the catalog uringlog-remote.
    #[arg(value_name = "FILE", required_unless_present = "files")]
    pub paths: Vec<PathBuf>,
    /// The files as one list, as kafka-dump-log takes them.
    #[arg(long, value_name = "FILE,...", value_delimiter = ',')]
    pub files: Vec<PathBuf>,
    /// Also print the records of each batch, with their keys and values.
    #[arg(long)]
    pub print_data_log: bool,
    /// Print the records of batches, too.
    #[arg(long)]
    pub deep_iteration: bool,
    /// Check entries of indexes without printing them.
    #[arg(long)]
    pub verify_index_only: bool,
    /// Run only the checks that make a broker rebuild an index at startup.
    #[arg(long)]
    pub index_sanity_check: bool,
    /// Largest batch that an index may point to.
    #[arg(long, value_name = "BYTES", default_value_t = MAX_MESSAGE_DEFAULT,
          allow_negative_numbers = true)]
    pub max_message_size: i32,
    /// Maximum number of bytes to read from each log.
    #[arg(long, value_name = "BYTES", default_value_t = i32::MAX, allow_negative_numbers = true)]
    pub max_bytes: i32,
    /// Kafka's class that reads keys: StringDecoder, IntegerDecoder or LongDecoder.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER,
          value_parser = parse_decoder)]
    pub key_decoder_class: Option<TextDecoder>,
    /// Kafka's class that reads values.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER,
          value_parser = parse_decoder)]
    pub value_decoder_class: Option<TextDecoder>,
    /// Read records as those of __consumer_offsets.
    #[arg(long)]
    pub offsets_decoder: bool,
    /// Read records as those of __transaction_state.
    #[arg(long)]
    pub transaction_log_decoder: bool,
    /// Read records as those of __cluster_metadata.
    #[arg(long)]
    pub cluster_metadata_decoder: bool,
    /// Read records as those of __remote_log_metadata.
    #[arg(long)]
    pub remote_log_metadata_decoder: bool,
    /// Read records as those of __share_group_state.
    #[arg(long)]
    pub share_group_state_decoder: bool,
    /// Print the contents of records without their metadata.
    #[arg(long)]
    pub skip_record_metadata: bool,
    /// One JSON object a line instead of Kafka's text.
    #[arg(long)]
    pub json: bool,
}

const STRING_DECODER: &str = "StringDecoder";

/// Parses the name of a decoder class for clap. The name may include its Java package.
fn parse_decoder(class: &str) -> Result<TextDecoder, String> {
    match class.trim_start_matches("org.apache.kafka.tools.api.") {
        STRING_DECODER => Ok(TextDecoder::Text),
        "IntegerDecoder" => Ok(TextDecoder::Integer),
        "LongDecoder" => Ok(TextDecoder::Long),
        "DefaultDecoder" => Err("DefaultDecoder prints where Java keeps the bytes, not what they \
                                 are; take StringDecoder, IntegerDecoder or LongDecoder"
            .to_owned()),
        _ => Err("Java classes don't run here: known are StringDecoder, IntegerDecoder and \
                  LongDecoder"
            .to_owned()),
    }
}

impl Dump {
    /// Converts the arguments to the options of the tool.
    pub fn options(&self) -> DumpOptions {
        let contents = self.decoder();
        let paths = self.paths.iter().chain(&self.files);
        let has_byte_limit = self.max_bytes != i32::MAX;
        DumpOptions {
            files: paths.map(|path| java::file(path)).collect(),
            is_deep: self.deep_iteration || contents.is_some(),
            contents,
            skips_metadata: self.skip_record_metadata,
            verifies_only: self.verify_index_only,
            checks_sanity: self.index_sanity_check,
            max_message_bytes: self.max_message_size.into(),
            max_bytes: has_byte_limit.then_some(self.max_bytes.into()),
            json: self.json,
        }
    }

    /// Returns the decoder for keys and values, or `None` if they aren't printed. If the arguments
    /// name several decoders, the precedence is that of Kafka's tool.
    fn decoder(&self) -> Option<Decoder> {
        let key = self.key_decoder_class;
        let value = self.value_decoder_class;
        if self.offsets_decoder {
            Some(Decoder::Offsets)
        } else if self.transaction_log_decoder {
            Some(Decoder::Transactions)
        } else if self.cluster_metadata_decoder {
            Some(Decoder::ClusterMetadata)
        } else if self.remote_log_metadata_decoder {
            Some(Decoder::RemoteLog)
        } else if self.share_group_state_decoder {
            Some(Decoder::ShareState)
        } else if self.print_data_log || key.is_some() || value.is_some() {
            Some(Decoder::Plain { key: key.unwrap_or_default(), value: value.unwrap_or_default() })
        } else {
            None
        }
    }
}
