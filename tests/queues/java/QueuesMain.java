import static java.lang.Long.parseLong;

import java.util.Arrays;

/** The Java programs of {@code cargo xtask queues}: {@code MODE BOOTSTRAP ...}. */
public final class QueuesMain {
    private QueuesMain() {}

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[1];
        switch (arguments[0]) {
            case "questions" -> Questions.ask(bootstrap, arguments[2]);
            case "set" -> {
                for (String group : arguments[2].split(",")) {
                    Share.set(bootstrap, group, Arrays.copyOfRange(arguments, 3, arguments.length));
                }
            }
            case "send" -> Jobs.send(bootstrap, arguments[2], Long.parseUnsignedLong(arguments[3]));
            case "report" -> Jobs.report(bootstrap, arguments[2], arguments[3], arguments[4], parseLong(arguments[5]));
            case "work" -> new Workers(bootstrap, arguments[2], arguments[3], parseLong(arguments[5]), parseLong(arguments[6]))
                    .run(Integer.parseInt(arguments[4]));
            case "slow" -> SlowWorker.run(bootstrap, arguments[2], Arrays.copyOfRange(arguments, 3, arguments.length));
            default -> throw new IllegalArgumentException("unknown mode " + arguments[0]);
        }
    }
}
