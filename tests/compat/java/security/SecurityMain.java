/**
 * The Java clients of {@code cargo xtask security}: {@code steady BOOTSTRAP TOPIC FIRST INTERVAL_MS BYTES},
 * {@code transactions|share|access BOOTSTRAP PREFIX} and {@code streams BOOTSTRAP PREFIX STATE_FOLDER}.
 */
public final class SecurityMain {
    private SecurityMain() {}

    public static void main(String[] arguments) throws Exception {
        String mode = arguments[0];
        String bootstrap = arguments[1];
        String name = arguments[2];
        switch (mode) {
            case "steady" -> new SteadyClient(bootstrap, name, Integer.parseInt(arguments[4]))
                    .run(Long.parseLong(arguments[3]), Integer.parseInt(arguments[5]));
            case "transactions" -> Report.step(mode, new RightsSteps(bootstrap, name)::transactions);
            case "share" -> Report.step(mode, new RightsSteps(bootstrap, name)::share);
            case "access" -> Report.step(mode, new RightsSteps(bootstrap, name)::access);
            case "streams" -> StreamsApp.run(bootstrap, name, "only", arguments[3], false);
            default -> throw new IllegalArgumentException("steady, transactions, share, access or streams");
        }
        System.exit(0);
    }
}
