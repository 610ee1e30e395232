//! The rows of `exequatur-bench keys` for a real Vault: what batches gain, a key that is revoked under load, and
//! a Vault that is sealed for a minute.

use std::{
    num::NonZeroU8,
    ops::ControlFlow,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use exequatur_core::region::RegionId;
use exequatur_dev::kit::{KitError, PATIENCE, REGIONS};
use exequatur_keystore::{
    KeyStore as _, Purpose, Signer,
    transit::{TransitConfig, TransitKeyStore},
};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Keys, Setup},
    load::{self, Pacing, closed_loop},
    vault::Vault,
};
use exequatur_platform::seams::Seams;
use exequatur_verify::jose::Algorithm;
use futures_util::future::try_join_all;
use tokio::{task::spawn_blocking, time::sleep};

use super::{ACTIVE, CONNECTIONS, Run, TARGET, TOKEN, pace::in_turn};

/// A message of the size of a token.
const MESSAGE: [u8; 700] = [b'a'; 700];
/// The time for which Vault is sealed. One token is revoked in each second.
const SEALED_SECONDS: usize = 60;
const RETRY: Duration = Duration::from_millis(50);

/// Starts one server with Raft storage and TLS, and three regions of this build that use it.
pub(super) async fn start(run: &Run, program: &Path) -> Result<(Arc<Vault>, DrillLab), LabError> {
    let program = program.canonicalize()?;
    let directory = run.directory.path().canonicalize()?.join("vault");
    let (vault, tables) = spawn_blocking(move || {
        let vault = Vault::start(&program, &directory, 1)?;
        let tables: Result<Vec<_>, _> =
            REGIONS.iter().map(|region| vault.add_region(region.name)).collect();
        Ok::<_, KitError>((vault, tables?))
    })
    .await??;
    let setup = Setup {
        regions: 3,
        keys: Keys::Transit(tables),
        keep_files: run.keep_files,
        ..Setup::default()
    };
    Ok((
        Arc::new(vault),
        DrillLab::form(run.programs.first().ok_or("there is no program")?, &setup, &run.parties)?,
    ))
}

/// Compares the settings of a node with one request for each signature on a connection for each caller.
pub(super) async fn measure_batches(run: &mut Run, vault: &Vault) -> Result<(), LabError> {
    // No node has the last region.
    let batches = vault.key_store(RegionId::new(REGIONS[4].name)?);
    let connections = u8::try_from(CONNECTIONS)?.try_into()?;
    let singles = TransitConfig { connections, batch: NonZeroU8::MIN, ..batches.clone() };
    let open = |config| {
        let Seams { entropy, clock, .. } = Seams::system();
        let now = clock.now();
        TransitKeyStore::open(config, entropy, clock)?.create(
            Purpose::AccessToken,
            Algorithm::Es256,
            now,
        )
    };
    let mut sides = [(open(batches)?, Vec::new()), (open(singles)?, Vec::new())];
    for round in 0..run.pace.rounds {
        for (key, rates) in in_turn(round, sides.iter_mut()) {
            rate(key.as_ref(), run.pace.warm_up).await?;
            rates.push(rate(key.as_ref(), run.pace.window).await?);
        }
    }
    let [batches, singles] = sides.map(|(_, rates)| rates);
    let ratios = batches.iter().zip(&singles).map(|(batches, singles)| batches / singles).collect();
    run.report.add("transit_per_s", &[batches]);
    run.report.add("transit_single_per_s", &[singles]);
    run.report.add("transit_batch_ratio", &[ratios]);
    Ok(())
}

/// Returns the verified signatures a second of callers that each wait for one at a time.
async fn rate(key: &dyn Signer, window: Duration) -> Result<f64, LabError> {
    let started = Instant::now();
    let caller = |_| {
        let mut count = 0_u32;
        closed_loop(Pacing::Continuous, async move || {
            if started.elapsed() >= window {
                return ControlFlow::Break(Ok(count));
            }
            if let Err(error) = key.sign(&MESSAGE).await {
                return ControlFlow::Break(Err(error));
            }
            count += 1;
            ControlFlow::Continue(())
        })
    };
    let count: u32 = try_join_all((0..CONNECTIONS).map(caller)).await?.into_iter().sum();
    Ok(f64::from(count) / started.elapsed().as_secs_f64())
}

/// Seals Vault, uses what must continue, and measures the time from the unsealing to the next token.
pub(super) async fn measure_seal(
    run: &mut Run,
    vault: Arc<Vault>,
    lab: &DrillLab,
) -> Result<(), LabError> {
    let place = lab.public(0);
    let exchange = run.exchange()?;
    let client = &run.parties.client;
    let answers = async |request: &[u8], text| {
        load::ask(&place, request)
            .await
            .is_ok_and(|body| String::from_utf8_lossy(&body).contains(text))
    };
    let tokens = run.tokens(lab, SEALED_SECONDS).await?;
    let sealed = Arc::clone(&vault);
    spawn_blocking(move || sealed.seal()).await??;
    let mut failed = 0_u32;
    for token in tokens.iter().take(SEALED_SECONDS) {
        if answers(&exchange, TOKEN).await {
            return Err("a token was issued while Vault was sealed".into());
        }
        let introspection = client.introspect(TARGET.host, token);
        let revocation = client.revoke(TARGET.host, token);
        for (request, text) in
            [(&introspection, ACTIVE), (&revocation, ""), (&introspection, "\"active\":false")]
        {
            failed += u32::from(!answers(request, text).await);
        }
        sleep(Duration::from_secs(1)).await;
    }
    let unsealed = Arc::clone(&vault);
    spawn_blocking(move || unsealed.unseal(0)).await??;
    let started = Instant::now();
    while !answers(&exchange, TOKEN).await {
        if started.elapsed() > PATIENCE {
            return Err("no token was issued after the unsealing".into());
        }
        sleep(RETRY).await;
    }
    run.report.add("transit_resume_s", &[vec![started.elapsed().as_secs_f64()]]);
    run.report.add_faults("transit_sealed_failed_requests", &[vec![failed.into()]]);
    Ok(())
}
