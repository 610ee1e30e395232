package exequatur.sdk.verify;

import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * Accepts each proof once, in bounded memory.
 *
 * <p>If a proof must be dropped early, proofs of its key that are no newer are refused. If that key
 * must be dropped too, this holds for all keys. So one sender's proofs do not lock out other
 * senders.
 */
final class UsedProofs {
  private record Name(String key, String id) {}

  private final int kept;
  private final Map<Name, Proof> used = new LinkedHashMap<>();
  private final Map<String, Long> floors = new LinkedHashMap<>();
  private long floor;

  UsedProofs(int kept) {
    this.kept = kept;
  }

  /** Refuses a proof that was used before, or may have been. */
  synchronized void use(Proof proof, long now) throws RefusalException {
    Name name = new Name(proof.key(), proof.id());
    if (used.containsKey(name)) {
      throw new RefusalException(Reason.PROOF_REPLAYED);
    }
    Proof.require("iat", proof.issued() > Math.max(floor, floors.getOrDefault(proof.key(), 0L)));
    used.put(name, proof);
    for (Iterator<Proof> proofs = used.values().iterator(); proofs.hasNext(); ) {
      Proof oldest = proofs.next();
      // Twice the limit, because a request that is in progress has read the clock earlier.
      if (oldest.issued() + 2 * Proof.CLOCKS_APART_SECONDS >= now) {
        if (used.size() <= kept) {
          break;
        }
        raiseFloor(oldest);
      }
      proofs.remove();
    }
  }

  private void raiseFloor(Proof dropped) {
    Long previous = floors.remove(dropped.key());
    floors.put(
        dropped.key(), previous == null ? dropped.issued() : Math.max(previous, dropped.issued()));
    if (floors.size() > kept) {
      Iterator<Long> oldest = floors.values().iterator();
      floor = Math.max(floor, oldest.next());
      oldest.remove();
    }
  }
}
