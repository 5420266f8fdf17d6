/** The Java programs of {@code cargo xtask queues}: {@code MODE BOOTSTRAP ...}. */
public final class QueuesMain {
    private QueuesMain() {}

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[1];
        switch (arguments[0]) {
            case "questions" -> Questions.ask(bootstrap, arguments[2]);
            default -> throw new IllegalArgumentException("unknown mode " + arguments[0]);
        }
    }
}
