package exequatur.sdk.verify;

/**
 * What an issuer has answered at {@code /in-service}. A stand-in can issue a token for any user, so
 * its tokens count only while the home region is away.
 *
 * @param answered when it last answered, in seconds since 1970, or null
 * @param away when it was last found out of service, or null
 * @param last the last answer, or null
 */
record InServiceAnswers(Long answered, Long away, Boolean last) {
  static final InServiceAnswers NOT_ASKED = new InServiceAnswers(null, null, null);
  // An answer is used for this long.
  private static final long ANSWER_SECONDS = 2;
  // A token may be issued this long after the region was last found out of service.
  private static final long ISSUED_SECONDS = 5;
  // Such a token is accepted for this long, also if the region has returned: the default lifetime
  // of a token.
  private static final long RETURN_SECONDS = 300;

  InServiceAnswers after(boolean isInService, long now) {
    return new InServiceAnswers(now, isInService ? away : Long.valueOf(now), isInService);
  }

  boolean serves() {
    return last != null && last;
  }

  boolean isAway() {
    return last != null && !last;
  }

  /** Returns whether there is an answer that was not yet old when a request began. */
  boolean isRecent(long began, long now) {
    return answered != null && began - ANSWER_SECONDS < answered && answered < now + ANSWER_SECONDS;
  }

  boolean isOld(long now) {
    return answered == null || Math.abs(now - answered) >= ANSWER_SECONDS;
  }

  /** Returns whether the region was out of service when a token began, and that is not long ago. */
  boolean admits(long begins, long now) {
    return away != null
        && Math.min(begins, now) <= away + ISSUED_SECONDS
        && Math.abs(now - away) < RETURN_SECONDS;
  }
}
