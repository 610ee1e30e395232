//! Security events (RFC 8935 section 2), and requests for Global Token Revocation.

use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::signals::{Protocol, SignalFault, Stream, all_streams, streams};
use exequatur_verify::jose::UnverifiedJws;
use futures_util::future::join_all;

use super::notice::{Notice, present};
use crate::facade::{call::Call, issuer_keys::transmitter_keys, message::refused::RequestRefusal};

/// The parameter with the token of a forwarded request.
pub(super) const TOKEN: &str = "transmitter_token";
/// The parameter with the body of a forwarded request for Global Token Revocation.
pub(super) const BODY: &str = "revocation";

/// Carries out a token for each upstream that it is for.
pub(super) async fn accept(
    call: &Call<'_>,
    protocol: Protocol<'_>,
    token: &str,
    is_forwarded: bool,
) -> Result<(), RequestRefusal> {
    if all_streams(call.policy()).next().is_none() {
        return Err(refusal::NOT_FOUND.because("no `[[upstream]]` has `security_events`").into());
    }
    let jws = UnverifiedJws::parse(token).map_err(|_| SignalFault::Malformed.refusal(protocol))?;
    let streams = streams(call.policy(), &jws).map_err(|fault| fault.refusal(protocol))?;
    let mut form = vec![(TOKEN, token)];
    if let Protocol::GlobalRevocation(body) = protocol {
        form.push((BODY, body));
    }
    let outcomes = streams.into_iter().map(|stream| {
        let forward = (stream.transmitter.forward && !is_forwarded).then(|| form.clone());
        accept_for(call, stream, protocol, jws.clone(), forward)
    });
    // The transmitter repeats a request only after a status of 500 or more.
    let refusals = join_all(outcomes).await.into_iter().filter_map(Result::err);
    refusals.max_by_key(|refused| refused.refusal.id.status()).map_or(Ok(()), Err)
}

async fn accept_for(
    call: &Call<'_>,
    stream: Stream<'_>,
    protocol: Protocol<'_>,
    jws: UnverifiedJws,
    forward: Option<Vec<(&'static str, &str)>>,
) -> Result<(), RequestRefusal> {
    let (shared, seal, upstream) = (call.shared, &call.facade.seal, stream.upstream);
    let refuse = |fault| report_and_refuse(call, stream, protocol, fault);
    let keys = transmitter_keys(call, stream, &jws).await?;
    let token = stream.verify(protocol, jws, &keys).map_err(refuse)?;
    shared.transmitters.note(call.policy(), stream, call.now);
    let now = present(call);
    let signal = stream.read(protocol, token.claims().members(), now).map_err(refuse)?;
    if let Some((event, target)) = signal.main_target() {
        let revocations = signal.revocations(seal, &shared.revocations.current(), now);
        let notice = Notice {
            upstream,
            kind: target.kind(),
            signal: Some(event),
            revocations: revocations.map_err(refuse)?,
            replay: signal.replay(seal),
            credential: signal.credential,
            forward,
        };
        notice.carry_out(call, || shared.refused_logouts.clear_signals(upstream, protocol)).await?;
    }
    for event in &signal.events {
        shared.metrics.count_security_event(&upstream.name, event);
    }
    Ok(())
}

/// Returns the refusal of a token. Reports a fault that an operator must repair.
fn report_and_refuse(
    call: &Call<'_>,
    stream: Stream<'_>,
    protocol: Protocol<'_>,
    fault: SignalFault,
) -> Refusal {
    if fault.depends_on_clock() && !call.facade.issuance_gate.is_in_step() {
        return refusal::CLOCK_APART.into();
    }
    if fault.is_of_transmitter() {
        call.shared.refused_logouts.add_signal(stream.upstream, protocol, fault);
    }
    fault.refusal(protocol)
}
