//! rskafka, as a driver of tests/external/kafka_clients/exchange.rs. It has no consumer groups.

use std::time::UNIX_EPOCH;

use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let servers = arguments[0].split(',').map(str::to_owned).collect();
    let client = with_login(ClientBuilder::new(servers))?.build().await?;
    let partition = client.partition_client("exchange", 0, UnknownTopicHandling::Retry);
    let partition = partition.await?;
    if arguments[1] == "consume" {
        return consume(&partition, arguments[3].parse()?).await;
    }
    for codec in &arguments[3..] {
        produce(&partition, &arguments[2], codec).await?;
    }
    Ok(())
}

fn with_login(builder: ClientBuilder) -> Outcome<ClientBuilder> {
    let Ok(login) = std::env::var("LOGIN") else {
        return Ok(builder);
    };
    let [mechanism, user, password, trust] = login.splitn(4, ' ').collect::<Vec<_>>()[..] else {
        return Err("LOGIN is MECHANISM USER PASSWORD TRUST-FILE".into());
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trust)?)?;
    let tls = rustls::ClientConfig::builder().with_root_certificates(roots);
    let credentials = Credentials::new(user.to_owned(), password.to_owned());
    let sasl = match mechanism {
        "SCRAM-SHA-256" => SaslConfig::ScramSha256(credentials),
        "SCRAM-SHA-512" => SaslConfig::ScramSha512(credentials),
        _ => SaslConfig::Plain(credentials),
    };
    let builder = builder.tls_config(tls.with_no_client_auth().into());
    Ok(builder.sasl_config(sasl))
}

async fn produce(partition: &PartitionClient, lines: &str, codec: &str) -> Outcome {
    let timestamp = DateTime::UNIX_EPOCH + UNIX_EPOCH.elapsed()?;
    let data = |text: &str| (!text.is_empty()).then(|| text.into());
    let records = lines.lines().filter_map(|line| line.split_once(':'));
    let records = records.map(|(key, value)| Record {
        key: data(key),
        value: data(value),
        headers: [("codec".to_owned(), codec.into())].into(),
        timestamp,
    });
    let compression = match codec {
        "gzip" => Compression::Gzip,
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        _ => Compression::NoCompression,
    };
    partition.produce(records.collect(), compression).await?;
    Ok(())
}

async fn consume(partition: &PartitionClient, count: i64) -> Outcome {
    let text = |data: Option<Vec<u8>>| String::from_utf8(data.unwrap_or_else(|| "NULL".into()));
    let mut next = partition.get_offset(OffsetAt::Earliest).await?;
    while next < count {
        for mut read in partition.fetch_records(next, 1..1 << 20, 500).await?.0 {
            let codec = text(read.record.headers.remove("codec"))?;
            let (key, value) = (text(read.record.key)?, text(read.record.value)?);
            println!("{} {key} {value} codec={codec}", read.offset);
            next = read.offset + 1;
        }
    }
    Ok(())
}
