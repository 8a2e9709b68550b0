//! The server's CPU for producing and fetching, in plain text and over TLS.

use uringlog::client::{Client, ClientOptions, FetchFrom, FetchLimits, Security};

use super::clients::{Load, TOPIC, free_address, leave_first_core, ns};
use super::{MB, Part, Rows, in_turn, warm, with_server};
use crate::cell::{Context, Mode};
use crate::engines::server::block_on;
use crate::engines::server::tls::Certificate;
use crate::engines::sink::Sink;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::record::unit;

pub const PART: Part = Part {
    name: "tls",
    title: "TLS",
    method: "One client writes batches of 250 KB to one partition, five in flight, and then \
             fetches them from the page cache, four at a time. CPU is the server's.",
    modes: &[Mode::PageCache],
    columns: &[
        ("produce_cpu_per_gb", unit::CPU_SECONDS_PER_GB, "produce, CPU s/GB", 1.0),
        ("fetch_cpu_per_gb", unit::CPU_SECONDS_PER_GB, "fetch, CPU s/GB", 1.0),
    ],
    run,
};

fn run(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let certificate = Certificate::create(&context.folder)?;
    let bytes = context.parameters.number("case_mb") * MB;
    let batches = bytes / 250_000;
    let load = Load { partitions: &[0], record_bytes: 250_000, in_flight: 5, batches };
    for (case, protocol) in in_turn(context, &[("plain text", "PLAINTEXT"), ("TLS 1.3", "SSL")]) {
        let address = free_address()?;
        let listeners = format!("SETUP://127.0.0.1:0,LOAD://{address}");
        let protocols = format!("SETUP:PLAINTEXT,LOAD:{protocol}");
        let mut settings = vec![
            ("listeners", listeners.as_str()),
            ("listener.security.protocol.map", protocols.as_str()),
        ];
        settings.extend(certificate.server_settings());
        let security =
            if protocol == "SSL" { certificate.client_security()? } else { Security::default() };
        with_server(context, &settings, |server| {
            block_on(async {
                Sink::wire(server, TOPIC, 1, &[]).await?;
                let options = ClientOptions::default();
                let client = Client::connect_secured(&address, options, security).await?;
                let connection = client.leader(TOPIC, 0).await?;
                leave_first_core()?;
                warm::touch_and_free(bytes);
                let produce_cpu = load.produce(context, server, &connection).await?.server_cpu;
                let before = server.cpu();
                let fetched = fetch_all(context, &client, load).await?;
                let cpu = [produce_cpu, ns(server.cpu() - before)];
                rows.add(case, &cpu.map(|time| time / f64_of(bytes)));
                rows.expect("batches_fetched", fetched, batches);
                rows.expect("is_on_its_listener", connection.address() == address, true);
                Ok(())
            })
        })?;
    }
    Ok(())
}

/// Returns how many of the load's batches came back.
async fn fetch_all(
    context: &Context,
    client: &Client,
    load: Load<'_>,
) -> Result<u64, ExperimentError> {
    let length = load.batch().len();
    let mut batches = 0;
    let bytes_max = i32::try_from(4 * length).expect("a megabyte");
    while batches < load.batches {
        context.check()?;
        let offset = batches.cast_signed();
        let from = FetchFrom { topic: TOPIC.to_owned(), partition: 0, offset, bytes_max };
        match client.fetch(&from, FetchLimits::default()).await?.records.len() / length {
            0 => break,
            more => batches += u64_of(more),
        }
    }
    Ok(batches)
}
